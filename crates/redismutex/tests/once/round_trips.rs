//! The end of a run and the result of a single flight travel with their release.

use crate::{AGE, begun, done, mutex};
use redismutex::blocking::RedisMutex;
use redismutex::{Error, Schedule};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, Server, eventually};
use std::time::Duration;

fn through(proxy: &Proxy) -> RedisMutex {
    RedisMutex::builder(proxy.url()).expiry(LONG_LEASE).connect().unwrap()
}

fn run(mutex: &RedisMutex, key: &str) {
    begun(mutex.once(key, AGE)).finish(0).unwrap();
}

fn compute(mutex: &RedisMutex, key: &str) {
    assert_eq!(mutex.get_or_compute(key, LONG_LEASE, || "result").unwrap(), b"result");
}

/// The script calls about the lock `key`.
fn calls_of(key: &'static str) -> Matcher {
    Matcher::test(move |words| words.get(3).is_some_and(|word| word == key.as_bytes()))
}

/// How many requests `work` sends, once its scripts are loaded.
fn requests(work: fn(&RedisMutex, &str)) -> usize {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let mutex = through(&proxy);
    work(&mutex, "first");
    work(&mutex, "k");
    assert!(!server.admin().exists("k"));
    proxy.requests_matching(&calls_of("k"))
}

#[test]
fn run_takes_four_requests() {
    assert_eq!(requests(run), 4);
}

#[test]
fn computation_takes_two_requests() {
    assert_eq!(requests(compute), 2);
}

#[test]
fn lost_reply_to_the_last_record_is_no_loss() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let mutex = through(&proxy);
    run(&mutex, "first run");
    compute(&mutex, "first flight");
    proxy.rule(Rule::when(calls_of("job")).nth(4).then(Action::CloseAfterForward));
    run(&mutex, "job");
    assert_eq!(done(mutex.once("job", AGE)).exit_code, Some(0));
    proxy.rule(Rule::when(calls_of("flight")).nth(2).then(Action::CloseAfterForward));
    compute(&mutex, "flight");
    assert_eq!(mutex.get_or_compute("flight", LONG_LEASE, || "again").unwrap(), b"result");
}

#[test]
fn lease_is_not_valid_once_the_end_of_its_run_is_sent() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let turn = begun(through(&proxy).once("k", AGE));
    let lease = turn.guard().lease();
    proxy.clear_log();
    proxy.rule(Rule::when(calls_of("k")).nth(1).then(Action::HoldReply));
    let finishing = std::thread::spawn(|| turn.finish(0));
    assert!(proxy.wait_for(&calls_of("k"), 1, PATIENCE));
    assert!(!lease.is_valid());
    assert_eq!([lease.valid_for(), lease.remaining()], [Duration::ZERO; 2]);
    // The reply may reach the proxy only after the first call.
    eventually(|| {
        proxy.let_go();
        finishing.is_finished()
    });
    finishing.join().unwrap().unwrap();
    assert_eq!(lease.loss(), None);
}

/// As after a failover that the holder has not noticed yet.
#[test]
fn end_of_a_run_is_recorded_although_its_start_and_its_lock_are_gone() {
    let server = Server::start();
    let mutex = mutex(&server);
    let turn = begun(mutex.once("k", AGE));
    server.admin().cmd(&["DEL", "k", "redismutex:{k}:last"]);
    assert!(matches!(turn.finish(0), Err(Error::Lost { .. })));
    assert_eq!(done(mutex.once("k", Schedule::from(AGE).retries(1))).exit_code, Some(0));
}

#[test]
fn end_of_a_run_leaves_the_lock_of_another_holder() {
    let server = Server::start();
    let turn = begun(mutex(&server).once("k", AGE));
    server.admin().cmd(&["SET", "k", "another"]);
    assert!(matches!(turn.finish(0), Err(Error::Lost { .. })));
    assert_eq!(server.admin().get("k").as_deref(), Some("another"));
}
