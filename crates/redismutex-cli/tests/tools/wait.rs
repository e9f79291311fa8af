//! `wait` ends when the lock is free or its timeout has passed, and acquires nothing.

use crate::support::{Logged, call, held, json, program_at, until};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::Server;
use std::time::{Duration, Instant};

#[test]
fn wait_ends_when_it_is_free_or_time_is_up_and_takes_nothing() {
    let server = Server::start();
    let url = server.url();
    assert_eq!(call(&url, &["wait", "build"]).code, 0);
    let lock = held(&server, "build", "me");
    assert_eq!(call(&url, &["wait", "build", "-w", "0"]).code, 1);
    assert_eq!(call(&url, &["wait", "build", "-w", "0.3", "-E", "75"]).code, 75);
    let mut waiting = program_at(&url, &["wait", "build"]).spawn().unwrap();
    let seen = || json(&call(&url, &["inspect", "build", "--json"]).stdout);
    assert_eq!(seen()["waiting"], 0);
    assert!(waiting.try_wait().unwrap().is_none());
    lock.release().unwrap();
    until("the wait ends", || waiting.try_wait().unwrap().is_some());
    assert!(waiting.wait().unwrap().success() && seen()["holder"].is_null());
}

/// Starts a `wait` for a holder that never returns, and restarts the server without its lock.
fn wait_through_empty_restart(server: &Server, query: &str) -> (Logged, Instant) {
    server.admin().cmd(&["SET", "build", "frozen", "EX", "600"]);
    let url = server.url() + query;
    let waiting = Logged::start(program_at(&url, &["wait", "build"]));
    waiting.says(r#"waiting for lock "build""#);
    let began = Instant::now();
    server.restart_empty();
    (waiting, began)
}

#[test]
fn wait_outlasts_a_holder_that_a_restart_has_lost_and_writes_nothing() {
    let server = Server::start();
    let (mut waiting, began) = wait_through_empty_restart(&server, "&longest_lease=2");
    waiting.end().code(0);
    assert!(began.elapsed() >= Duration::from_secs(2), "{:?}", began.elapsed());
    assert_eq!(server.admin().cmd(&["DBSIZE"]).int(), Some(0));
}

#[test]
fn wait_follows_a_holder_that_returns_after_a_restart() {
    let server = Server::start();
    let (mut waiting, _) = wait_through_empty_restart(&server, "&longest_lease=600");
    let reads = || {
        let stats = server.admin().info("commandstats", "cmdstat_zcard").unwrap_or_default();
        stats.split([',', '=']).nth(1).map_or(0, |calls| calls.parse::<u32>().unwrap())
    };
    // Only the memory of the holder keeps it waiting now.
    call(&server.url(), &["pause", "--end", "--yes"]).code(0);
    let before = reads();
    until("it has read the free lock twice", || reads() >= before + 2);
    server.admin().cmd(&["SET", "build", "frozen"]);
    let before = reads();
    until("it has read the holder", || reads() > before);
    server.admin().del("build");
    waiting.end().code(0);
}

#[test]
fn restart_during_the_wait_counts_against_the_timeout_and_is_no_busy_lock() {
    let server = Server::start();
    server.admin().cmd(&["SET", "build", "frozen", "EX", "600"]);
    let mut waiting = Logged::start(program_at(&server.url(), &["wait", "-w", "6", "build"]));
    waiting.says(r#"waiting for lock "build""#);
    server.restart_empty();
    waiting.end().code(69).stderr_has(r#"cannot tell whether lock "build" has a holder"#);
}

#[test]
fn wait_with_grant_at_once_ends_at_an_empty_restart() {
    let server = Server::start();
    wait_through_empty_restart(&server, "&after_failover=grant_at_once").0.end().code(0);
}

#[test]
fn wait_outlasts_a_lost_holder_even_if_another_client_makes_a_shorter_pause() {
    let server = Server::start();
    let other = RedisMutex::builder(server.url()).expiry(Duration::from_secs(2));
    let other = other.connect().unwrap();
    let (mut waiting, began) = wait_through_empty_restart(&server, "&longest_lease=6");
    drop(other.try_acquire("other"));
    waiting.end().code(0);
    assert!(began.elapsed() >= Duration::from_secs(6), "{:?}", began.elapsed());
}
