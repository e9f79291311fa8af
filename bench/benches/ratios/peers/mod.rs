//! The leading workloads: redismutex, its peers and the floor, on loopback and through the relay.
//!
//! This process only gives commands. The libraries run in worker processes, in Rust or in Python.

mod calls;
mod contender;
mod features;
mod library;
mod production;
mod services;
mod tls;
mod worker;

pub(crate) use contender::versions;
pub(crate) use features::features;
pub(crate) use production::production;
pub(crate) use services::services;
pub(crate) use tls::tls;
pub(crate) use worker::serve;

use crate::BenchRun;
use contender::{BLPOP, Contender, SET_NX};
use redismutex_bench::floor::connect;
use redismutex_bench::relay::Relay;
use redismutex_bench::results::{Language, Measurement, Series};
use redismutex_bench::rounds::median;
use redismutex_bench::worker::{Worker, now};
use redismutex_testkit::Server;
use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

pub(crate) const CONTENDED: &str = "contended-throughput";
const LOCKS: usize = 1000;
const WAITERS: usize = 100;
/// The length of a round under contention.
const CONTENTION: Duration = Duration::from_millis(300);
/// How long one waiter, and how long all of [`WAITERS`], may take to begin waiting.
const TIME_TO_WAIT: Duration = Duration::from_millis(10);
const TIME_TO_QUEUE: Duration = Duration::from_millis(200);

/// The relay and the contenders, which the leading workloads share.
pub(crate) struct Field {
    relay: Relay,
    contenders: Vec<Contender>,
}

impl Field {
    pub(crate) fn new(server: &Server) -> Self {
        Self { relay: Relay::start(server.address()), contenders: Contender::all() }
    }

    /// Ends the worker processes, which would disturb the other workloads.
    pub(crate) fn stop(&mut self) {
        self.contenders.iter_mut().for_each(|contender| contender.workers.clear());
    }
}

/// The result of one round: microseconds for each lock, and further figures by their heading.
type Round = Result<(f64, Vec<(&'static str, f64)>), String>;

pub(crate) fn one_lock(run: &BenchRun) {
    compare(run, [21, 21], SET_NX, |contender, url| {
        let key = contender.free_lock(&run.server);
        contender.workers[0].say(&format!("pairs {url} {key} 30000000"));
        Ok((contender.workers[0].number()? as f64 / 1e3, Vec::new()))
    });
}

pub(crate) fn hand_off(run: &BenchRun) {
    compare(run, [11, 11], BLPOP, |contender, url| {
        let time = repeat(Duration::from_millis(100), || {
            let key = contender.free_lock(&run.server);
            queue(contender, url, &key, 1)?;
            sleep(TIME_TO_WAIT + contender.phase());
            drain(contender)
        });
        Ok((time?, Vec::new()))
    });
}

pub(crate) fn contended(run: &BenchRun) {
    compare(run, [11, 7], BLPOP, |contender, url| {
        let (key, admin) = (contender.free_lock(&run.server), run.server.admin());
        let [before, after] = start_contention(&mut contender.workers, url, &key).map(|time| {
            sleep(Duration::from_nanos(time.saturating_sub(now())));
            admin.commands_processed()
        });
        let counts = acquisitions(&mut contender.workers)?;
        // A round without any acquisition counts as one, which keeps the figures finite.
        let locks = counts.iter().sum::<f64>().max(1.0);
        let squares = counts.iter().map(|count| count * count).sum::<f64>().max(1.0);
        let fairness = locks * locks / (counts.len() as f64 * squares);
        let notes = vec![("fairness", fairness), ("commands", (after - before) as f64 / locks)];
        Ok((CONTENTION.as_secs_f64() * 1e6 / locks, notes))
    });
}

/// Has four clients of each worker take one lock, and do nothing under it. Returns the start and
/// the end of the time in which their acquisitions count.
fn start_contention(workers: &mut [Worker], url: &str, key: &str) -> [u64; 2] {
    const WARM_UP: Duration = Duration::from_millis(50);
    let start = now() + WARM_UP.as_nanos() as u64;
    let end = start + CONTENTION.as_nanos() as u64;
    for worker in workers {
        worker.say(&format!("contend {url} {key} 4 {start} {end}"));
    }
    [start, end]
}

/// How often each client of [`start_contention`] has acquired the lock.
fn acquisitions(workers: &mut [Worker]) -> Result<Vec<f64>, String> {
    let mut counts = Vec::new();
    for worker in workers {
        counts.extend(worker.numbers()?.into_iter().map(|count| count as f64));
    }
    Ok(counts)
}

pub(crate) fn many_locks(run: &BenchRun) {
    compare(run, [31, 5], SET_NX, |contender, url| {
        let time = repeat(Duration::from_millis(60), || {
            let key = contender.free_lock(&run.server);
            contender.workers[0].say(&format!("many {url} {key} {LOCKS}"));
            let time = contender.workers[0].number()? as f64 / 1e3;
            // rslock does not report a release that failed, so ask the server.
            if contender.language == Language::Rust {
                let keys = Vec::from_iter((0..LOCKS).map(|number| format!("{key}:{number}")));
                if redis::cmd("EXISTS").arg(keys).query(&mut connect(run.server.bare_url()))
                    != Ok(0)
                {
                    return Err("locks were still held when the time was taken".to_owned());
                }
            }
            Ok(time)
        });
        Ok((time?, Vec::new()))
    });
}

pub(crate) fn idle_waiters(run: &BenchRun) {
    let loads = idle_loads(run);
    compare(run, [9, 5], BLPOP, |contender, url| {
        let notes = loads[&(contender.language, contender.name)].clone()?;
        let key = contender.free_lock(&run.server);
        queue(contender, url, &key, WAITERS)?;
        sleep(TIME_TO_QUEUE + contender.poll);
        let time = drain(contender)? / WAITERS as f64;
        Ok((time, if url == run.server.bare_url() { notes } else { Vec::new() }))
    });
}

type Load = Result<Vec<(&'static str, f64)>, String>;

/// The commands per second and the connections of each library while its waiters are idle. All
/// libraries wait at the same time, each on a server of its own.
fn idle_loads(run: &BenchRun) -> BTreeMap<(Language, &'static str), Load> {
    let watched = Duration::from_secs(if run.quick { 1 } else { 10 });
    let mut field = run.field.borrow_mut();
    let watch = |contender: &mut Contender| -> Load {
        let server = Server::start();
        contender.start(&server, &[])?;
        let (key, admin) = (contender.free_lock(&server), server.admin());
        queue(contender, &server.bare_url(), &key, WAITERS)?;
        sleep(Duration::from_secs(2));
        let before = admin.commands_processed();
        sleep(watched);
        // The first `INFO` is counted too.
        let commands = admin.commands_processed() - before - 1;
        let connections = admin.client_count();
        drain(contender)?;
        let rate = commands as f64 / watched.as_secs_f64();
        Ok(vec![("idle commands/s", rate), ("connections", connections as f64)])
    };
    let loads = std::thread::scope(|scope| {
        let contenders = field.contenders.iter_mut().filter(|it| it.enters(run.workload, BLPOP));
        let threads = contenders.map(|it| ((it.language, it.name), scope.spawn(|| watch(it))));
        let threads = Vec::from_iter(threads).into_iter();
        threads.map(|(name, thread)| (name, thread.join().expect("no panic"))).collect()
    });
    // The workers would keep reconnecting to the servers that have ended.
    field.stop();
    loads
}

/// Has the first worker hold `key`, and `clients` of the second worker wait for it.
fn queue(contender: &mut Contender, url: &str, key: &str, clients: usize) -> Result<(), String> {
    contender.workers[0].say(&format!("hold {url} {key}"));
    contender.workers[0].numbers()?;
    let spread = contender.poll.as_nanos();
    contender.workers[1].say(&format!("wait {url} {key} {clients} {spread}"));
    Ok(())
}

/// Releases the lock of [`queue`], and returns the microseconds until the last waiter has it.
fn drain(contender: &mut Contender) -> Result<f64, String> {
    contender.workers[0].say("release");
    let acquired = contender.workers[1].numbers()?;
    contender.workers[0].say("report");
    let released = contender.workers[0].number()?;
    if acquired.iter().any(|time| *time < released) {
        return Err("a waiter acquired a lock that was held".to_owned());
    }
    Ok(acquired.iter().max().map_or(0, |last| last - released) as f64 / 1e3)
}

/// The median of `measure`, which runs at least once and until `length` has passed.
fn repeat(
    length: Duration,
    mut measure: impl FnMut() -> Result<f64, String>,
) -> Result<f64, String> {
    let (started, mut times) = (Instant::now(), vec![measure()?]);
    while started.elapsed() < length {
        times.push(measure()?);
    }
    Ok(median(&mut times))
}

/// Runs `round` for every library and `floor` on both links, and records the results.
/// A library that fails is left out of the later rounds, and its row has the reason.
fn compare(
    run: &BenchRun,
    [rust_rounds, python_rounds]: [usize; 2],
    floor: &str,
    round: impl Fn(&mut Contender, &str) -> Round,
) {
    let Field { relay, contenders } = &mut *run.field.borrow_mut();
    let urls = [run.server.bare_url(), relay.url()];
    let mut entries = Vec::new();
    for contender in contenders.iter_mut().filter(|it| it.enters(run.workload, floor)) {
        let started = contender.start(&run.server, &urls);
        entries.push((contender, started.map(|()| [Vec::new(), Vec::new()])));
    }
    relay.calibrate();
    for number in 0..if run.quick { 1 } else { rust_rounds.max(python_rounds) } {
        for (link, url) in urls.iter().enumerate() {
            for place in 0..entries.len() {
                // Reverse the order in every other round, because the machine's speed drifts.
                let place = if number % 2 == 0 { place } else { entries.len() - 1 - place };
                let (contender, outcome) = &mut entries[place];
                let is_rust = contender.language == Language::Rust;
                let rounds = if is_rust { rust_rounds } else { python_rounds };
                let is_due = number < contender.share_of(rounds);
                let (Ok(links), true) = (&mut *outcome, is_due) else { continue };
                match round(contender, url) {
                    Ok(result) => links[link].push(result),
                    Err(reason) => *outcome = Err(reason),
                }
            }
        }
    }
    let [loopback_us, relay_us] = relay.round_trips_us();
    run.record("PING", Measurement::RoundTrip { loopback_us, relay_us });
    for (contender, outcome) in entries {
        let Contender { language, name, role, .. } = *contender;
        if outcome.is_err() {
            contender.workers.clear();
        }
        let value = match outcome {
            Ok(links) => Measurement::Library { language, role, links: links.map(series) },
            Err(reason) => Measurement::Failure { reason: format!("{language:?}: {reason}") },
        };
        run.record(name, value);
    }
}

fn series(rounds: Vec<(f64, Vec<(&str, f64)>)>) -> Series {
    let rounded = |value: f64| (value * 100.0).round() / 100.0;
    let mut notes = BTreeMap::<_, Vec<_>>::new();
    for (heading, value) in rounds.iter().flat_map(|(_, notes)| notes) {
        notes.entry((*heading).to_owned()).or_default().push(rounded(*value));
    }
    Series {
        rounds_us: rounds.iter().map(|(time, _)| rounded(*time)).collect(),
        notes: notes.into_iter().map(|(heading, mut all)| (heading, median(&mut all))).collect(),
    }
}
