//! `wait` over several seconds: its log, an expiring lease, and a restart of the server.

#![cfg(target_os = "linux")]

use crate::support::{Bench, Logged, SHORT_LEASE, becomes_true, output, start};
use std::time::{Duration, Instant};

#[test]
fn wait_ends_with_the_lease_of_a_killed_holder() {
    let bench = Bench::new("wait");
    output(bench.program(&["wait", &bench.key])).code(0);
    let held = bench.hold(&["--expiry", SHORT_LEASE]);
    let started = Instant::now();
    output(bench.program(&["wait", "-w", "0.2", "-E", "44", &bench.key])).code(44);
    assert!(started.elapsed() >= Duration::from_millis(190));
    let mut waiting = start(bench.program(&["wait", &bench.key]));
    std::thread::sleep(Duration::from_millis(100));
    assert!(waiting.0.try_wait().unwrap().is_none());
    // Killed, so that its lease has to end.
    drop(held);
    waiting.end().code(0);
    assert!(!bench.server.admin().exists(&bench.key));
}

#[test]
fn wait_says_in_a_log_who_has_it() {
    let bench = Bench::new("wait-log");
    let _held = bench.hold(&["--label", "web-3 deploy"]);
    let mut waiting = Logged::start(bench.program(&["wait", &bench.key]));
    waiting.says("waiting for");
    // The next update of the status must add no line.
    std::thread::sleep(Duration::from_millis(1500));
    let said = waiting.terminate().code(143);
    assert_eq!(said.stderr.matches("waiting for").count(), 1, "{said:?}");
    assert!(said.stderr.contains("web-3 deploy") && !said.stderr.contains('\u{1b}'), "{said:?}");
    output(bench.program(&["wait", "-q", "-w", "1.5", &bench.key])).code(1).stderr_is("");
}

#[test]
fn wait_outlives_a_restart_of_the_server() {
    let bench = Bench::new("wait-restart");
    let has_looked = || {
        let asked = |command| bench.server.admin().info("commandstats", command).is_some();
        becomes_true(|| asked("cmdstat_eval") || asked("cmdstat_evalsha"))
    };
    bench.server.admin().cmd(&["SET", &bench.key, "someone"]);
    let url = bench.server.url() + "&longest_lease=2";
    let mut waiting = Logged::start(bench.program(&["wait", "--url", &url, &bench.key]));
    // Only a `wait` that has read the lock outlasts an outage.
    waiting.says("waiting for");
    bench.server.kill9();
    std::thread::sleep(Duration::from_millis(400));
    bench.server.restart();
    // The server of a test forgets, and no holder returns within the longest lease.
    waiting.end().code(0);
    bench.server.admin().cmd(&["SET", &bench.key, "someone"]);
    bench.server.admin().cmd(&["CONFIG", "RESETSTAT"]);
    // The server has to be gone before this time is over.
    let mut waiting = start(bench.program(&["wait", "-w", "5", &bench.key]));
    assert!(has_looked());
    bench.server.kill9();
    waiting.end().code(69);
}
