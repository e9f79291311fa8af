//! Free locks as services take them: in many tasks, on each topology, and with a new object for
//! each call.

use super::contender::{PROCESSES, THREADED, command};
use super::{CONTENTION, acquisitions, start_contention};
use crate::BenchRun;
use redismutex_bench::results::{Language, Role};
use redismutex_bench::rounds::alternate;
use redismutex_bench::worker::Worker;
use redismutex_testkit::{Cluster, Flavor, Sentinels, Server, random_key};
use std::process::Command;
use std::time::Duration;

const ROUND_NS: u64 = 40_000_000;
/// A hundred tasks of Python need most of [`ROUND_NS`] for one lock each.
const ASYNCIO_ROUND_NS: u64 = 100_000_000;
const ROUNDS: usize = 61;
/// For long rounds, and for the rows that the page does not show.
const FEW_ROUNDS: usize = 21;

/// One of our variants and its peer, by the names that their workers know.
#[derive(Clone, Copy)]
pub(super) struct Rivals<'a> {
    pub(super) language: Language,
    pub(super) ours: &'a str,
    pub(super) peer: &'a str,
}

impl Rivals<'_> {
    /// Records `case`, in which each side's worker runs its line in every round.
    pub(super) fn compare(self, run: &BenchRun, case: &str, rounds: usize, lines: [&str; 2]) {
        let ours = timer(command(self.language, self.ours, Role::Ours), lines[0]);
        let peer = timer(command(self.language, self.peer, Role::Peer), lines[1]);
        let baseline = match self.peer {
            "new mutex" => "redismutex 1.0.0",
            name => name.trim_start_matches(THREADED),
        };
        run.compared(case, baseline, alternate(if run.quick { 1 } else { rounds }, ours, peer));
    }

    /// Records `case`, in which sixteen clients take one lock. `urls` are ours and the peer's.
    pub(super) fn contend(self, run: &BenchRun, case: &str, urls: [&str; 2]) {
        let timer = |name, role, url| {
            let mut workers =
                [(); PROCESSES].map(|()| Worker::start(command(self.language, name, role)));
            for worker in &mut workers {
                worker.numbers().expect("the worker starts");
            }
            move || {
                start_contention(&mut workers, url, &random_key());
                let counts = acquisitions(&mut workers).expect("the workers take locks");
                CONTENTION.div_f64(counts.iter().sum::<f64>().max(1.0))
            }
        };
        let ours = timer(self.ours, Role::Ours, urls[0]);
        let peer = timer(self.peer, Role::Peer, urls[1]);
        run.compared(case, self.peer, alternate(run.rounds, ours, peer));
    }
}

pub(crate) fn services(run: &BenchRun) {
    let rust = |ours, peer| Rivals { language: Language::Rust, ours, peer };
    let threaded = rust("threaded async", "threaded rslock");
    let threaded_drops = rust("threaded async, drop", "threaded rslock");
    let lock = Rivals { language: Language::Python, ours: "Lock", peer: "redis-py" };
    let new_mutex = Rivals { language: Language::Python, ours: "new mutex", peer: "new mutex" };
    let aio_lock = Rivals { language: Language::Asyncio, ours: "aio.Lock", peer: "redis.asyncio" };
    let many = |url: &str| format!("many {url} {} 1000", random_key());
    let aio_tasks = |url: &str| format!("apart {url} {} 100 {ASYNCIO_ROUND_NS}", random_key());

    let relay = &mut run.field.borrow_mut().relay;
    relay.calibrate();
    for (link, url) in [("loopback", run.server.bare_url()), ("+0.5 ms", relay.url())] {
        for (work, rivals, rounds, line) in [
            ("threaded tokio, 64 tasks", threaded, ROUNDS, tasks(&url)),
            ("threaded tokio, 64 tasks that drop", threaded_drops, ROUNDS, tasks(&url)),
            ("threaded tokio, 1 000 locks", threaded, FEW_ROUNDS, many(&url)),
            ("aio.Lock, 100 tasks", aio_lock, FEW_ROUNDS, aio_tasks(&url)),
            ("new RedisMutex(conn)", new_mutex, FEW_ROUNDS, pairs(&url)),
        ] {
            rivals.compare(run, &format!("{work}, {link}"), rounds, [&line, &line]);
        }
    }
    let valkey = Server::builder().flavor(Flavor::Valkey91).start();
    let url = valkey.bare_url();
    for (work, rivals, line) in [
        ("threaded tokio, 64 tasks", threaded, tasks(&url)),
        ("threaded tokio, 1 000 locks", threaded, many(&url)),
        ("1 000 locks", rust("async", "rslock"), many(&url)),
        ("1 000 dropped guards", rust("async, drop", "rslock"), many(&url)),
    ] {
        rivals.compare(run, &format!("{work}, Valkey 9.1"), FEW_ROUNDS, [&line, &line]);
    }
    let lock_on = |topology: &str, url: &str| {
        let line = pairs(url);
        lock.compare(run, &format!("conn.lock(), {topology}"), ROUNDS, [&line, &line]);
    };
    lock_on("Sentinel", &Sentinels::start().bare_url());
    lock_on("cluster", &Cluster::start().bare_url());
}

/// The command for a round in which one client takes a free lock again and again.
pub(super) fn pairs(url: &str) -> String {
    format!("pairs {url} {} {ROUND_NS}", random_key())
}

/// As [`pairs`], for 64 tasks with a lock each.
pub(super) fn tasks(url: &str) -> String {
    format!("apart {url} {} 64 {ROUND_NS}", random_key())
}

/// Starts a worker. Each call of the result has it run `line`, and returns the time for a lock.
pub(super) fn timer(command: Command, line: &str) -> impl FnMut() -> Duration + use<> {
    let (mut worker, line) = (Worker::start(command), line.to_owned());
    worker.numbers().expect("the worker starts");
    move || {
        worker.say(&line);
        Duration::from_nanos(worker.number().expect("the worker takes locks"))
    }
}
