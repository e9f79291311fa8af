//! Connections that break, hang or are refused, and servers that lose their cached scripts.

use crate::support::{
    Bench, Kind, Mutex, RENEWED_LEASE, acquire_requests, await_renewal, extend_requests, ms,
    on_both_apis, release_requests, within,
};
use redismutex::{Error, RedisMutex};
use redismutex_testkit::proxy::{Action, Direction, Matcher, Rule};
use redismutex_testkit::{LONG_LEASE, PATIENCE, eventually};
use std::error::Error as _;
use std::thread;
use std::time::Instant;

on_both_apis! {
    waiter_whose_connection_is_killed_goes_on_waiting
    waiter_behind_a_black_hole_goes_on_when_it_is_gone
    waiter_behind_a_black_hole_gives_up_in_time
    refused_connections_are_not_asked_for_in_a_hot_loop
    hanging_connections_are_not_asked_for_in_a_hot_loop
    forgotten_scripts_are_sent_again
    guard_dropped_on_a_dead_connection_is_given_back
    guard_dropped_last_on_a_dead_connection_is_given_back
    forgotten_connection_costs_one_attempt_at_most
    fault_is_printed_once
}

fn waiter_whose_connection_is_killed_goes_on_waiting(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.direct().acquire("k").unwrap();
    let waiters = [1, 2].map(|place| {
        let waiter = bench.mutex().acquiring("k");
        bench.queued("k", place);
        waiter
    });
    for _ in 0..3 {
        bench.admin.kill_clients();
        thread::sleep(ms(150));
    }
    // Wait for the new subscriptions, because a hand-off skips a waiter that has none.
    eventually(|| bench.admin.cmd(&["PUBSUB", "CHANNELS", "redismutex:*"]).parts().len() == 2);
    bench.queued("k", 2);
    let released = Instant::now();
    guard.release().unwrap();
    let [first, second] = waiters;
    let (guard, wait) = first.guard_after(released);
    assert!(wait < LONG_LEASE / 2, "{wait:?}: long before any lease ends");
    assert!(!second.is_over(), "they keep their places");
    let released = Instant::now();
    guard.release().unwrap();
    let (guard, wait) = second.guard_after(released);
    assert!(wait < LONG_LEASE / 2, "{wait:?}");
    guard.release().unwrap();
}

fn waiter_behind_a_black_hole_goes_on_when_it_is_gone(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.direct().expiry(RENEWED_LEASE).acquire("k").unwrap();
    let waiter = bench.mutex().expiry(ms(1000)).acquiring("k");
    bench.queued("k", 1);
    bench.proxy.blackhole(Direction::Both);
    guard.release().unwrap();
    // The proxy holds the grant back until its lease has expired, so the waiter must not trust it.
    assert!(bench.is_released("k"));
    bench.admin.cmd(&["SET", "k", "other", "PX", "1500"]);
    let other = Instant::now();
    bench.proxy.heal();
    let (guard, _) = waiter.guard_after(other);
    let holder = bench.admin.get("k");
    assert_ne!(holder.as_deref(), Some("other"), "not while the other has it");
    assert!(holder.as_deref() == Some(guard.value()) || !guard.is_valid(), "{holder:?}");
}

fn waiter_behind_a_black_hole_gives_up_in_time(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.direct().acquire("k").unwrap();
    let begun = Instant::now();
    let waiter = bench.mutex().block(ms(3000)).acquiring("k");
    bench.queued("k", 1);
    bench.proxy.blackhole(Direction::Both);
    let (outcome, when) = waiter.end();
    let outcome = outcome.map(drop);
    let is_error =
        matches!(outcome, Err(Error::Unavailable { .. } | Error::BlockTimeExceeded { .. }));
    assert!(is_error, "{outcome:?}");
    assert!(when - begun < LONG_LEASE / 2);
    guard.release().unwrap();
    // The waiter is still queued or was granted the lock. Either way, the lock must soon be free.
    bench.proxy.heal();
    assert!(bench.is_released("k"));
}

/// How many connections per second the callers and the background may try to open.
const TRIES_A_SECOND: u64 = 25;

fn assert_few_connections(bench: &Bench) {
    let mutex = Mutex::new(bench.kind, bench.proxy.bare_url()).block(ms(2000));
    let begun = Instant::now();
    let waiters: Vec<_> = (0..50).map(|_| mutex.acquiring("k")).collect();
    for waiter in waiters {
        let (outcome, when) = waiter.end();
        let outcome = outcome.map(drop);
        assert!(matches!(outcome, Err(Error::Unavailable { .. })), "{outcome:?}");
        assert!(when - begun < PATIENCE);
    }
    let tried = bench.proxy.connections();
    let bound = (begun.elapsed().as_secs() + 1) * TRIES_A_SECOND;
    assert!((1..=bound).contains(&tried), "{tried} connections in {:?}", begun.elapsed());
    bench.proxy.heal();
    mutex.patient().acquire("k").unwrap().release().unwrap();
}

fn refused_connections_are_not_asked_for_in_a_hot_loop(kind: Kind) {
    let bench = Bench::new(kind);
    bench.proxy.refuse();
    assert_few_connections(&bench);
}

fn hanging_connections_are_not_asked_for_in_a_hot_loop(kind: Kind) {
    let bench = Bench::new(kind);
    bench.proxy.accept_and_hang();
    assert_few_connections(&bench);
}

fn forgotten_scripts_are_sent_again(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex();
    for _ in 0..3 {
        bench.admin.script_flush();
        let mut guard = mutex.acquire("k").unwrap();
        bench.admin.script_flush();
        guard.extend(LONG_LEASE).unwrap();
        let waiter = mutex.acquiring("k");
        bench.queued("k", 1);
        bench.admin.script_flush();
        guard.release().unwrap();
        let guard = waiter.end().0.unwrap();
        bench.admin.script_flush();
        guard.release().unwrap();
        assert!(!bench.admin.exists("k"));
    }
    // Flush the scripts before each renewal, and before the background release of a dropped guard.
    let guard = mutex.expiry(RENEWED_LEASE).acquire("k").unwrap();
    await_renewal(|| {
        bench.admin.script_flush();
        guard.remaining()
    });
    bench.admin.script_flush();
    // Only a release can remove the key now.
    bench.admin.cmd(&["PERSIST", "k"]);
    drop(guard);
    assert!(within(PATIENCE, || !bench.admin.exists("k")), "given back, not run out");
    let whole = Matcher::command("EVAL");
    assert!(bench.proxy.requests_matching(&whole) > 0, "scripts were sent in full");
}

fn guard_dropped_on_a_dead_connection_is_given_back(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex();
    let guard = mutex.acquire("k").unwrap();
    bench.admin.kill_clients();
    drop(guard);
    assert!(bench.is_released("k"), "long before its lease ends");
}

/// The guard holds the last reference to the mutex, so nothing is left to retry the release.
fn guard_dropped_last_on_a_dead_connection_is_given_back(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.direct().acquire("k").unwrap();
    bench.admin.kill_clients();
    drop(guard);
    assert!(bench.is_released("k"), "long before its lease ends");
}

#[test]
fn a_killed_connection_costs_no_waiter_its_grant() {
    // The proxy closes the waiter's connection just before the message that announces the grant.
    let bench = Bench::new(Kind::Async);
    let guard = bench.direct().acquire("k").unwrap();
    let waiter = bench.mutex().acquiring("k");
    bench.queued("k", 1);
    let push = Rule::when(Matcher::push_containing("message")).nth(1).then(Action::CloseBefore);
    let lost = bench.proxy.rule(push);
    let released = Instant::now();
    guard.release().unwrap();
    let (guard, wait) = waiter.guard_after(released);
    assert_eq!(lost.fired(), 1);
    assert!(wait < LONG_LEASE / 2, "{wait:?}: asks at once after it connected again");
    guard.release().unwrap();
    let log = [acquire_requests(), extend_requests(), release_requests()];
    let counts = log.map(|requests| bench.proxy.requests_matching(&requests));
    assert!(counts.iter().sum::<usize>() < 12, "{counts:?}");
}

/// As if a firewall had forgotten the connection: it stays open, but no reply arrives.
fn forgotten_connection_costs_one_attempt_at_most(kind: Kind) {
    let bench = Bench::new(kind);
    let once = bench.mutex().block(ms(0));
    once.clone().patient().acquire("before").unwrap().release().unwrap();
    bench.proxy.rule(Rule::when(Matcher::any()).first(1).then(Action::DropRequest));
    drop(once.acquire("k"));
    // One attempt on the same connection would get no answer, and fail.
    once.acquire("other").unwrap().release().unwrap();
}

fn fault_is_printed_once(kind: Kind) {
    let error = Mutex::new(kind, "redis://127.0.0.1:1".into()).block(ms(0)).acquire("k");
    let error = error.err().unwrap();
    let mut chain = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        chain += &format!(": {next}");
        cause = next.source();
    }
    assert_eq!(chain.matches("refused").count(), 1, "{chain}");
}

/// Each caller times out before the handshake ends, but one of them must still get a connection.
#[test]
fn impatient_callers_get_a_connection_in_the_end() {
    let bench = Bench::new(Kind::Async);
    bench.proxy.delay_all(ms(40));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mutex = RedisMutex::builder(bench.proxy.bare_url()).build().unwrap();
    let patience = ms(150);
    let acquired = within(PATIENCE, || {
        runtime.block_on(async { tokio::time::timeout(patience, mutex.acquire("k")).await.is_ok() })
    });
    assert!(acquired, "{} connections were made in vain", bench.proxy.connections());
}
