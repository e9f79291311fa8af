//! Waiting jobs take turns, also after a restart, a killed waiter or a forced release.

#![cfg(target_os = "linux")]

use crate::support::{Bench, ENDLESS, SHORT_LEASE, becomes_true, output, patience, read, start};
use nix::sys::signal::Signal;

#[test]
fn a_waiter_outlives_a_restart_of_the_server() {
    let bench = Bench::new("restart");
    let held = bench.hold(&["--expiry", SHORT_LEASE]);
    let mut waiter =
        start(bench.run(&["-w", patience(), "--expiry", SHORT_LEASE], &["echo", "mine"]));
    assert!(becomes_true(|| !bench.server.admin().keys_matching("*queue").is_empty()));
    bench.server.restart();
    // The holder has put its lock back by then, and gives it to the waiter.
    assert!(becomes_true(|| bench.server.admin().exists(&bench.key)));
    drop(held);
    waiter.end().code(0).stdout_is("mine\n");
}

#[test]
fn a_waiter_that_is_killed_is_passed_over() {
    let bench = Bench::new("dead");
    let mut held = bench.hold(&["--expiry", ENDLESS]);
    let mut first = start(bench.run(&["--expiry", ENDLESS], &["true"]));
    assert!(becomes_true(|| !bench.server.admin().keys_matching("*queue").is_empty()));
    let admin = bench.server.admin();
    let entries = admin.cmd(&["ZRANGE", &admin.keys_matching("*queue")[0], "0", "0"]);
    let entry = entries.parts()[0].text().unwrap();
    let channel = entry.split(' ').nth(3).unwrap();
    first.0.kill().unwrap();
    first.0.wait().unwrap();
    // A server that reads the EOF and the release in one round still counts the subscriber.
    assert!(becomes_true(|| admin.cmd(&["PUBSUB", "NUMSUB", channel]).parts()[1].int() == Some(0)));
    let mut second = start(bench.run(&["-w", patience()], &["echo", "second"]));
    held.process.signal(Signal::SIGTERM);
    held.process.end().code(143);
    second.end().code(0).stdout_is("second\n");
}

#[test]
fn twenty_processes_are_in_one_at_a_time() {
    let bench = Bench::new("twenty");
    let log = bench.file("log");
    let script = format!("echo in >> {0}; sleep 0.01; echo out >> {0}", log.display());
    let mut all: Vec<_> = (0..20).map(|_| start(bench.run(&[], &["sh", "-c", &script]))).collect();
    for one in &mut all {
        one.end().code(0);
    }
    assert_eq!(read(&log), "in\nout\n".repeat(20));
}

#[test]
fn release_by_force_hands_it_to_the_next_in_line() {
    let bench = Bench::new("next");
    let _held = bench.hold(&["--expiry", ENDLESS]);
    let mut waiter = start(bench.run(&["-w", patience()], &["echo", "mine"]));
    assert!(becomes_true(|| !bench.server.admin().keys_matching("*queue").is_empty()));
    output(bench.program(&["release", "--force", "--yes", &bench.key])).code(0);
    waiter.end().code(0).stdout_is("mine\n");
}
