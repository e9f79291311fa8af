//! `wait` ends when the lock is free or its timeout has passed, and acquires nothing.

use crate::support::{call, held, json, program_at, until};
use redismutex_testkit::{Server, patient};

#[test]
fn wait_ends_when_it_is_free_or_time_is_up_and_takes_nothing() {
    let server = Server::start();
    let url = patient(server.url());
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
