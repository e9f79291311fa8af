//! `run` exits with 79 after losing its lock, and leaves the next holder's key alone.

use crate::support::{Bench, ENDLESS, SHORT_LEASE};

const EXPIRY: [&str; 2] = ["--expiry", SHORT_LEASE];

#[test]
fn a_lock_that_another_took_stays_with_it() {
    let bench = Bench::new("lost");
    let mut running = bench.hold(&EXPIRY).process;
    bench.server.admin().cmd(&["SET", &bench.key, "someone"]);
    running.end().code(79);
    assert_eq!(bench.server.admin().get(&bench.key).as_deref(), Some("someone"));
}

#[test]
fn a_server_that_is_gone_loses_the_lock_by_its_deadline() {
    let bench = Bench::new("lost");
    let mut running = bench.hold(&EXPIRY).process;
    bench.server.kill9();
    running.end().code(79);
}

#[test]
fn a_lock_that_was_gone_before_the_release_is_79_too() {
    let bench = Bench::new("lost");
    let flag = tempfile::NamedTempFile::new().unwrap();
    let script = format!("while [ -e {} ]; do sleep 0.02; done; echo off", flag.path().display());
    let mut running = bench.hold_with(&["--expiry", ENDLESS], &script).process;
    assert!(bench.server.admin().del(&bench.key));
    drop(flag);
    // The command reaches its end, so only the release has noticed the loss.
    running.end().code(79).stdout_is("off\n");
}
