//! What each lock costs where there are many: guards in one process, waiters on one key, processes.

use crate::Run;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use redismutex::RedisMutex;
use redismutex::blocking;
use redismutex_bench::worker::{Worker, tell, told};
use std::time::{Duration, Instant};

/// Longer than any of this takes.
const PATIENCE: Duration = Duration::from_secs(600);
const PAIRS: u32 = 1000;

/// Of `counts`, as many as there is time for.
fn wanted<'a>(run: &Run, counts: &'a [usize]) -> &'a [usize] {
    if run.quick { &counts[..1] } else { counts }
}

/// The head of the table, whose rows the next two add to.
pub(crate) fn many_guards(run: &Run) {
    println!(
        "| how many at once | time for each lock | the client's memory for each | the server's |"
    );
    println!("|---|---|---|---|");
    for count in wanted(run, &[1_000, 10_000, 100_000]) {
        in_one_process(run, "guards", "guards in one process", *count);
    }
    in_one_process(run, "sequence", "guards, taken one by one", 10_000);
}

pub(crate) fn many_waiters(run: &Run) {
    for count in wanted(run, &[100, 1_000, 10_000]) {
        in_one_process(run, "waiters", "waiters for one key", *count);
    }
}

pub(crate) fn many_processes(run: &Run) {
    // Two pipes to each, more than most systems let a process open at first.
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).expect("the limit");
    setrlimit(Resource::RLIMIT_NOFILE, most, most).expect("up to the hard limit");
    for count in wanted(run, &[10, 100, 1_000]) {
        processes(run, *count);
    }
}

/// Bytes that the server uses.
fn used(run: &Run) -> u64 {
    let used = run.server.admin().info("memory", "used_memory");
    used.and_then(|used| used.parse().ok()).expect("the server's memory")
}

fn row(name: &str, count: usize, time: Duration, client: u64, server: u64) {
    let count_bytes = |bytes: u64| bytes / count as u64;
    println!(
        "| {count} {name} | {:.0} µs | {} B | {} B |",
        time.as_secs_f64() * 1e6,
        count_bytes(client),
        count_bytes(server)
    );
}

fn in_one_process(run: &Run, role: &str, name: &str, count: usize) {
    let before = used(run);
    let mut worker = Worker::start(&format!("scale {role} {} {count}", run.server.url()));
    let memory = worker.numbers()[0];
    let server = used(run).saturating_sub(before);
    worker.say("go");
    let nanos = worker.numbers()[0];
    row(name, count, Duration::from_nanos(nanos / count as u64), memory, server);
}

/// Many processes hold a lock each, and one more locks and releases.
fn processes(run: &Run, count: usize) {
    let before = used(run);
    let hold = |number| Worker::start(&format!("scale holder {} {number}", run.server.url()));
    // The locks of those before may still be held: they were killed.
    let mut workers: Vec<_> = (count * 10..).take(count).map(hold).collect();
    let memory = workers.iter_mut().map(|worker| worker.numbers()[0]).sum();
    let server = used(run).saturating_sub(before);
    let mutex = blocking::RedisMutex::connect(run.server.url()).expect("a mutex");
    let started = Instant::now();
    for _ in 0..PAIRS {
        mutex.acquire("probe").and_then(|guard| guard.release()).expect("a free lock");
    }
    row("processes that hold a lock", count, started.elapsed() / PAIRS, memory, server);
}

/// Bytes that this process has in memory.
fn resident() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kilobytes.unwrap_or_default() * 1024
}

pub(crate) fn worker(words: &[String]) {
    let (role, url, number) = (&*words[0], &words[1], words[2].parse().expect("a number"));
    match role {
        "guards" | "sequence" => guards(url, role, number),
        "waiters" => waiters(url, number),
        _ => hold(url, number),
    }
}

/// Says its memory once it holds a lock.
fn hold(url: &str, number: usize) {
    let before = resident();
    let mutex = blocking::RedisMutex::connect(url).expect("a mutex");
    let _guard = mutex.acquire(format!("held:{number}")).expect("a free lock");
    tell([resident().saturating_sub(before)]);
    told();
}

/// Takes that many locks, says the memory that they take, and then how long that took. Locks that
/// are taken at once leave the memory of their tasks in the process, too.
fn guards(url: &str, role: &str, count: usize) {
    let runtime = crate::runtime();
    let mutex = RedisMutex::builder(url).expiry(PATIENCE);
    let mutex = runtime.block_on(mutex.connect()).expect("a mutex");
    let keys: Vec<_> = (0..count).map(|number| format!("{role}:{count}:{number}")).collect();
    let (before, started) = (resident(), Instant::now());
    let guards = match role {
        "guards" => runtime.block_on(crate::w4::taken(&mutex, &keys)),
        _ => keys
            .iter()
            .map(|key| runtime.block_on(mutex.acquire(key)).expect("a free lock"))
            .collect(),
    };
    let took = started.elapsed();
    tell([resident().saturating_sub(before)]);
    told();
    assert!(guards.iter().all(redismutex::Guard::is_valid));
    tell([took.as_nanos() as u64]);
}

/// Lets that many tasks wait for one key, says their memory, and then how long it took until each
/// had the lock.
fn waiters(url: &str, count: usize) {
    let runtime = crate::runtime();
    let mutex = RedisMutex::builder(url).expiry(PATIENCE).block_time(PATIENCE);
    let mutex = runtime.block_on(mutex.connect()).expect("a mutex");
    let first = runtime.block_on(mutex.acquire("crowd")).expect("a free lock");
    let before = resident();
    let waiting: Vec<_> = (0..count)
        .map(|_| {
            let mutex = mutex.clone();
            runtime.spawn(async move {
                let guard = mutex.acquire("crowd").await.expect("its turn comes");
                guard.release().await.expect("still ours");
            })
        })
        .collect();
    runtime.block_on(async {
        while mutex.inspect("crowd").await.expect("an answer").waiting < count as u64 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    tell([resident().saturating_sub(before)]);
    told();
    let started = Instant::now();
    runtime.block_on(async {
        first.release().await.expect("still ours");
        for waiter in waiting {
            waiter.await.expect("it ends well");
        }
    });
    tell([started.elapsed().as_nanos() as u64]);
}
