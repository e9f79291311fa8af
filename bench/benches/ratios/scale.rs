//! Scale: time and memory for each of many guards, waiters and processes.

use crate::BenchRun;
use redismutex::{Guard, RedisMutex, blocking};
use redismutex_bench::results::Measurement;
use redismutex_bench::worker::{Worker, command, tell, told};
use redismutex_testkit::Server;
use std::time::{Duration, Instant};

/// An expiry and `block_time` so long that no workload reaches it.
const TIMEOUT: Duration = Duration::from_secs(600);
const PAIRS: u32 = 1000;
/// How many waiters arrive together, and how many are timed as they take the lock.
const WAVE: usize = 1000;
/// Each waiter rechecks once, soon after it has queued. Turns are timed after those requests.
const TIME_TO_RECHECK: Duration = Duration::from_secs(2);

/// Only the first of `counts` in a quick run, otherwise all.
fn wanted<'a>(run: &BenchRun, counts: &'a [usize]) -> &'a [usize] {
    if run.quick { &counts[..1] } else { counts }
}

pub(crate) fn run(run: &BenchRun) {
    for count in wanted(run, &[1_000, 10_000, 100_000]) {
        in_one_process(run, "guards", *count);
    }
    for count in wanted(run, &[1_000, 10_000, 100_000]) {
        in_one_process(run, "waiters", *count);
    }
    for count in wanted(run, &[10, 100, 1_000]) {
        processes(run, *count);
    }
    renewal(run);
}

/// Measures the server's CPU share and command rate while 10 000 guards are being renewed.
fn renewal(run: &BenchRun) {
    let (runtime, server, expiry) = (crate::runtime(), Server::start(), Duration::from_secs(6));
    let mutex = runtime.block_on(RedisMutex::builder(server.bare_url()).expiry(expiry).connect());
    let keys: Vec<_> = (0..10_000).map(|number| format!("held:{number}")).collect();
    let guards = runtime.block_on(acquire_each(&mutex.expect("a mutex"), &keys));
    let admin = server.admin();
    let used = || {
        let used = admin.info("cpu", "used_cpu_user");
        used.and_then(|used| used.parse::<f64>().ok()).expect("the CPU time")
    };
    let (cpu, before) = (used(), admin.commands_processed());
    runtime.block_on(async { tokio::time::sleep(expiry).await });
    let spent = (used() - cpu) / expiry.as_secs_f64();
    assert!(guards.iter().all(Guard::is_valid));
    let commands = admin.commands_processed() - before;
    run.figure("renewing 10000", spent * 100.0, 1, "% server user CPU");
    run.figure("renewing 10000", commands as f64 / expiry.as_secs_f64(), 0, "commands/s");
}

/// Acquires `keys` concurrently, with a task for each.
async fn acquire_each(mutex: &RedisMutex, keys: &[String]) -> Vec<Guard> {
    let acquire = |key: &String| {
        let (mutex, key) = (mutex.clone(), key.clone());
        tokio::spawn(async move { mutex.acquire(&key).await.expect("a free lock") })
    };
    let mut guards = Vec::with_capacity(keys.len());
    for task in Vec::from_iter(keys.iter().map(acquire)) {
        guards.push(task.await.expect("no panic"));
    }
    guards
}

/// Starts a server for one measurement. A reused server could shrink its hash tables meanwhile,
/// which would hide the growth in memory.
fn fresh_server() -> Server {
    let server = Server::start();
    // Turn off Redis 7's latency histograms, whose memory would be counted too. Older servers lack
    // the setting, so an error is ignored.
    let mut connection = redismutex_bench::floor::connect(server.bare_url());
    let _ = redis::cmd("CONFIG").arg(&["SET", "latency-tracking", "no"]).exec(&mut connection);
    server
}

fn used(server: &Server) -> u64 {
    let used = server.admin().info("memory", "used_memory");
    used.and_then(|used| used.parse().ok()).expect("the server's memory")
}

fn row(run: &BenchRun, name: &str, count: usize, time: Duration, client: u64, server: u64) {
    let value = Measurement::Cost {
        time_us: time.as_secs_f64() * 1e6,
        client_bytes: client / count as u64,
        server_bytes: server / count as u64,
    };
    run.record(&format!("{count} {name}"), value);
}

fn in_one_process(run: &BenchRun, role: &str, count: usize) {
    let server = fresh_server();
    let before = used(&server);
    let mut worker = Worker::start(command(&format!("scale {role} {} {count}", server.bare_url())));
    let case = format!("{count} {role}");
    let memory = match worker.number() {
        Ok(memory) => memory,
        Err(reason) => return run.record(&case, Measurement::Failure { reason }),
    };
    let grown = used(&server).saturating_sub(before);
    worker.say("go");
    match worker.number() {
        Ok(nanos) => row(run, role, count, Duration::from_nanos(nanos), memory, grown),
        Err(reason) => {
            run.figure(&case, memory as f64 / count as f64, 0, "client bytes each");
            run.figure(&case, grown as f64 / count as f64, 0, "server bytes each");
            run.record(&format!("time of {case}"), Measurement::Failure { reason });
        }
    }
}

/// Measures acquire and release while `count` other processes hold one lock each.
fn processes(run: &BenchRun, count: usize) {
    let server = fresh_server();
    let before = used(&server);
    let hold =
        |number| Worker::start(command(&format!("scale holder {} {number}", server.bare_url())));
    let mut workers: Vec<_> = (0..count).map(hold).collect();
    let memory = workers.iter_mut().map(|worker| worker.number().expect("its memory")).sum();
    let grown = used(&server).saturating_sub(before);
    let mutex = blocking::RedisMutex::connect(server.bare_url()).expect("a mutex");
    drop(mutex.acquire(crate::briefly_busy_key(&server.bare_url())).expect("the lock"));
    let started = Instant::now();
    for _ in 0..PAIRS {
        mutex.acquire("probe").and_then(|guard| guard.release()).expect("a free lock");
    }
    row(run, "holding processes", count, started.elapsed() / PAIRS, memory, grown);
}

/// This process's resident memory in bytes.
fn resident() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kilobytes.unwrap_or_default() * 1024
}

pub(crate) fn worker(words: &[String]) {
    let (role, url, number) = (&*words[0], &words[1], words[2].parse().expect("a number"));
    match role {
        "guards" => guards(url, number),
        "waiters" => waiters(url, number),
        _ => hold(url, number),
    }
}

/// Acquires a lock, then reports the resident memory.
fn hold(url: &str, number: usize) {
    let before = resident();
    let mutex = blocking::RedisMutex::connect(url).expect("a mutex");
    let _guard = mutex.acquire(format!("held:{number}")).expect("a free lock");
    tell([resident().saturating_sub(before)]);
    told();
}

/// Acquires `count` locks, then reports their memory and the time for each. The memory includes
/// that of the tasks.
fn guards(url: &str, count: usize) {
    let runtime = crate::runtime();
    let mutex = RedisMutex::builder(url).expiry(TIMEOUT);
    let mutex = runtime.block_on(mutex.connect()).expect("a mutex");
    drop(runtime.block_on(mutex.acquire(crate::briefly_busy_key(url))).expect("the lock"));
    let keys: Vec<_> = (0..count).map(|number| format!("guards:{count}:{number}")).collect();
    let (before, started) = (resident(), Instant::now());
    let guards = runtime.block_on(acquire_each(&mutex, &keys));
    let took = started.elapsed();
    tell([resident().saturating_sub(before)]);
    told();
    assert!(guards.iter().all(Guard::is_valid));
    tell([took.as_nanos() as u64 / count as u64]);
}

/// Queues `count` tasks for one key, then reports their memory and the time for each of the first
/// [`WAVE`] turns.
fn waiters(url: &str, count: usize) {
    let runtime = crate::runtime();
    let mutex = RedisMutex::builder(url).expiry(TIMEOUT).block_time(TIMEOUT);
    let mutex = runtime.block_on(mutex.connect()).expect("a mutex");
    let first = runtime.block_on(mutex.acquire("crowd")).expect("a free lock");
    let before = resident();
    let (served, mut turns) = tokio::sync::mpsc::unbounded_channel();
    // Waiters arrive in waves. One burst of 100 000 can keep the server busy for longer than the
    // client waits for a reply.
    for queued in (WAVE..=count).step_by(WAVE) {
        for _ in 0..WAVE {
            let (mutex, served) = (mutex.clone(), served.clone());
            runtime.spawn(async move {
                let guard = mutex.acquire("crowd").await.expect("its turn comes");
                guard.release().await.expect("still ours");
                let _ = served.send(());
            });
        }
        runtime.block_on(async {
            while mutex.inspect("crowd").await.expect("an answer").waiting < queued as u64 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
    }
    tell([resident().saturating_sub(before)]);
    told();
    runtime.block_on(async { tokio::time::sleep(TIME_TO_RECHECK).await });
    let started = Instant::now();
    runtime.block_on(async {
        first.release().await.expect("still ours");
        for _ in 0..WAVE {
            turns.recv().await;
        }
    });
    tell([started.elapsed().as_nanos() as u64 / WAVE as u64]);
}
