//! What the log says of a server that has just started.

use crate::builder;
use crate::remote::remote;
use crate::warnings::{assert_warned_once, collect};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{PATIENCE, Proxy, Server};
use std::thread;
use std::time::{Duration, Instant};

#[test]
fn wait_is_logged_once_after_a_second_with_its_way_out() {
    collect();
    let server = Server::builder().young().start();
    let mutex = builder(remote(server.url())).expiry(Duration::from_secs(8)).connect().unwrap();
    let asked = Instant::now();
    let waiter = thread::spawn(move || mutex.try_acquire("key").unwrap().is_some());
    assert_warned_once(server.port(), "REDISMUTEX_AFTER_RESTART=local");
    assert!(asked.elapsed() >= Duration::from_secs(1));
    assert!(waiter.join().unwrap());
    assert_warned_once(server.port(), "has just started");
}

#[test]
fn uptime_that_stands_still_ends_the_wait_with_a_warning() {
    const INFO: &str = "# Server\r\nredis_version:7.2.0\r\nuptime_in_seconds:1\r\n";
    collect();
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let is_info = |words: &[Vec<u8>]| words == [&b"INFO"[..], b"server"];
    proxy.rule(Rule::when(Matcher::test(is_info)).then(Action::Answer(INFO)));
    let started = Instant::now();
    let mutex = builder(remote(proxy.url())).connect().unwrap();
    for key in ["first", "second"] {
        assert!(mutex.try_acquire(key).unwrap().is_some());
    }
    assert!((Duration::from_secs(3)..PATIENCE).contains(&started.elapsed()));
    assert_warned_once(proxy.address().port(), "the uptime in INFO does not grow");
}
