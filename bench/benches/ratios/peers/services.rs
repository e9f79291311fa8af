//! Free locks as services take them: on a threaded runtime, on each topology, and with a new object
//! for each call.

use super::contender::{THREADED, command};
use crate::BenchRun;
use redismutex_bench::results::{Language, Role};
use redismutex_bench::rounds::alternate;
use redismutex_bench::worker::Worker;
use redismutex_testkit::{Cluster, Flavor, Sentinels, Server, random_key};
use std::process::Command;
use std::time::Duration;

const ROUND_NS: u64 = 40_000_000;
const ROUNDS: usize = 61;

pub(crate) fn services(run: &BenchRun) {
    let compare = |case: &str, baseline: &str, language, [ours, peer]: [&str; 2], line: String| {
        let ours = timer(command(language, ours, Role::Ours), &line);
        let peer = timer(command(language, peer, Role::Peer), &line);
        run.compared(case, baseline, alternate(if run.quick { 1 } else { ROUNDS }, ours, peer));
    };
    let pairs = |url: &str| format!("pairs {url} {} {ROUND_NS}", random_key());
    let apart = |url: &str| format!("apart {url} {} 64 {ROUND_NS}", random_key());
    let many = |url: &str| format!("many {url} {} 1000", random_key());
    let lock = |place: &str, url: &str| {
        let case = format!("conn.lock(), {place}");
        compare(&case, "redis-py", Language::Python, ["Lock", "redis-py"], pairs(url));
    };
    let [ours, peer] = ["async", "rslock"].map(|name| format!("{THREADED}{name}"));
    let relay = &mut run.field.borrow_mut().relay;
    relay.calibrate();
    for (link, url) in [("loopback", run.server.bare_url()), ("+0.5 ms", relay.url())] {
        for (work, line) in [("64 tasks", apart(&url)), ("1 000 locks", many(&url))] {
            let case = format!("threaded tokio, {work}, {link}");
            compare(&case, "rslock", Language::Rust, [&ours, &peer], line);
        }
        lock(link, &url);
        let case = format!("new RedisMutex(conn), {link}");
        compare(&case, "redismutex 1.0.0", Language::Python, ["new mutex"; 2], pairs(&url));
    }
    let valkey = Server::builder().flavor(Flavor::Valkey91).start();
    let url = valkey.bare_url();
    for (work, names, line) in [
        ("threaded tokio, 64 tasks", [&*ours, &peer], apart(&url)),
        ("threaded tokio, 1 000 locks", [&ours, &peer], many(&url)),
        ("1 000 locks", ["async", "rslock"], many(&url)),
        ("1 000 dropped guards", ["async, drop", "rslock"], many(&url)),
    ] {
        compare(&format!("{work}, Valkey 9.1"), "rslock", Language::Rust, names, line);
    }
    lock("Sentinel", &Sentinels::start().bare_url());
    lock("cluster", &Cluster::start().bare_url());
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
