//! Acquires and releases whose requests or replies are lost, late, duplicated or fragmented.

use crate::support::{
    Bench, Kind, RENEWED_LEASE, acquire_requests, ms, on_both_apis, release_requests, within,
};
use redismutex::{Error, RedisMutex};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Reply};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

on_both_apis! {
    acquire_whose_reply_is_lost_is_granted_and_locks_nobody_out
    acquire_whose_reply_never_comes_is_granted_in_the_end
    messages_do_not_keep_a_connection_whose_requests_are_stuck
    acquire_that_fails_leaves_no_key_behind
    acquire_that_arrives_after_its_timeout_leaves_no_key
    the_late_twin_of_a_repeated_acquire_leaves_no_key_behind
    guard_never_outlives_the_lease_however_late_the_reply
    release_whose_reply_is_lost_is_a_release
    release_whose_reply_never_comes_is_not_called_a_loss
    doubled_requests_do_no_harm
    replies_byte_by_byte_are_understood
    release_whose_reply_is_lost_until_after_the_lease_is_unknown
}

fn acquire_whose_reply_is_lost_is_granted_and_locks_nobody_out(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex();
    let lost =
        bench.proxy.rule(Rule::when(acquire_requests()).nth(1).then(Action::ResetAfterForward));
    let begun = Instant::now();
    let guard = mutex.acquire("k").unwrap();
    assert!(
        begun.elapsed() < LONG_LEASE / 2,
        "not for as long as the lease of its own first request"
    );
    assert_eq!(lost.fired(), 1);
    assert_eq!(bench.admin.get("k").as_deref(), Some(guard.value()), "exactly one holder: us");
    assert!(guard.is_valid());
    guard.release().unwrap();
    assert!(!bench.admin.exists("k"));
}

fn acquire_whose_reply_never_comes_is_granted_in_the_end(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex();
    let lost = bench.proxy.rule(Rule::when(acquire_requests()).nth(1).then(Action::DropReply));
    let begun = Instant::now();
    let guard = mutex.acquire("k").unwrap();
    assert!(
        begun.elapsed() < LONG_LEASE / 2,
        "a silent connection is given up long before the lease ends"
    );
    assert_eq!(lost.fired(), 1);
    assert_eq!(bench.admin.get("k").as_deref(), Some(guard.value()));
    guard.release().unwrap();
    assert!(!bench.admin.exists("k"));
}

/// They came in time, so the connection was taken for a good one for as long as they came.
fn messages_do_not_keep_a_connection_whose_requests_are_stuck(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex();
    let publisher = bench.server.admin();
    bench.admin.cmd(&["SET", "busy", "somebody", "PX", "60000"]);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| mutex.acquire("busy").unwrap().release().unwrap());
        let channel = || {
            let channels = bench.admin.cmd(&["PUBSUB", "CHANNELS", "redismutex:*"]);
            channels.parts().first().and_then(Reply::text)
        };
        assert!(within(PATIENCE, || channel().is_some()), "it listens");
        let channel = channel().unwrap();
        let is_over = &is_over;
        scope.spawn(move || {
            while !is_over.load(Ordering::Relaxed) {
                publisher.cmd(&["PUBLISH", &channel, "something"]);
                thread::sleep(ms(50));
            }
        });
        let stuck = Rule::when(acquire_requests()).first(1).then(Action::HoldRequest);
        let stuck = bench.proxy.rule(stuck);
        let begun = Instant::now();
        let acquired = mutex.acquire("free").map(|guard| guard.release());
        let waited = begun.elapsed();
        is_over.store(true, Ordering::Relaxed);
        bench.admin.cmd(&["DEL", "busy"]);
        assert!(matches!(acquired, Ok(Ok(()))), "{acquired:?}");
        assert_eq!(stuck.fired(), 1);
        assert!(waited < LONG_LEASE / 2, "{waited:?}");
    });
}

fn acquire_that_fails_leaves_no_key_behind(kind: Kind) {
    for action in [Action::ResetAfterForward, Action::CloseAfterForward, Action::DropReply] {
        let bench = Bench::new(kind);
        let mutex = bench.mutex().block(ms(300));
        bench.proxy.rule(Rule::when(acquire_requests()).then(action));
        let outcome = mutex.acquire("k").map(|_| ());
        assert!(matches!(outcome, Err(Error::Unavailable { .. })), "{action:?}: {outcome:?}");
        assert!(bench.is_released("k"), "{action:?}: {}", bench.admin.pttl("k"));
    }
}

fn acquire_that_arrives_after_its_timeout_leaves_no_key(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex().block(ms(100));
    mutex.clone().patient().acquire("warm").unwrap().release().unwrap();
    bench.proxy.rule(Rule::when(acquire_requests()).then(Action::HoldRequest));
    let outcome = mutex.acquire("k").map(|_| ());
    assert!(matches!(outcome, Err(Error::Unavailable { .. })), "{outcome:?}");
    thread::sleep(ms(500));
    bench.proxy.clear_rules();
    let late = bench.proxy.requests_matching(&acquire_requests()) + 1;
    bench.proxy.let_go();
    assert!(bench.proxy.wait_for(&acquire_requests(), late, PATIENCE), "it arrives late");
    // The server may not have executed it yet.
    thread::sleep(ms(200));
    assert!(bench.is_released("k"), "{}", bench.admin.pttl("k"));
    thread::sleep(ms(200));
    assert!(!bench.admin.exists("k"));
}

/// The first request is stuck on a connection that is given up; the second is granted and given
/// back; then the first one arrives after all.
fn the_late_twin_of_a_repeated_acquire_leaves_no_key_behind(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex();
    let stuck = Rule::when(acquire_requests()).first(1).then(Action::HoldRequest);
    let stuck = bench.proxy.rule(stuck);
    mutex.acquire("k").unwrap().release().unwrap();
    assert_eq!(stuck.fired(), 1);
    let last_grant = || bench.admin.get("redismutex:{k}:grant");
    let before = last_grant();
    bench.proxy.let_go();
    assert!(within(PATIENCE, || last_grant() != before), "it arrives late");
    assert!(bench.is_released("k"), "{}", bench.admin.pttl("k"));
}

/// Where an acquisition is dropped must not matter.
#[tokio::test]
async fn acquire_that_is_cancelled_leaves_no_key_behind() {
    let bench = Bench::new(Kind::Async);
    let mutex = RedisMutex::connect(bench.proxy.bare_url()).await.unwrap();
    let mutex = mutex.with_expiry(LONG_LEASE).with_block_time(PATIENCE);
    bench.proxy.delay_all(ms(3));
    for step in 0..24 {
        let key = format!("k{step}");
        let acquiring = tokio::time::timeout(ms(step), mutex.acquire(&key)).await;
        drop(acquiring);
        assert!(bench.is_released(&key), "cancelled after {step} ms");
    }
    // The same for one that waits behind another.
    let guard = mutex.acquire("busy").await.unwrap();
    for step in 0..24 {
        drop(tokio::time::timeout(ms(step), mutex.acquire("busy")).await);
    }
    guard.release().await.unwrap();
    assert!(bench.is_released("busy"), "nobody is left to hold it");
    let queues = || bench.admin.keys_matching("redismutex:*:queue");
    assert!(within(LONG_LEASE / 2, || queues().is_empty()), "{:?}", queues());
}

fn guard_never_outlives_the_lease_however_late_the_reply(kind: Kind) {
    for percent in [50, 99, 150] {
        assert_guard_is_right(kind, percent);
    }
}

/// Acquires with a first reply that takes that part of the expiry.
fn assert_guard_is_right(kind: Kind, percent: u32) {
    let expiry = ms(400);
    let bench = Bench::new(kind);
    let mutex = bench.mutex().expiry(expiry).no_renewal();
    // Opens the connection.
    mutex.clone().patient().acquire("other").unwrap().release().unwrap();
    let delay = expiry * percent / 100;
    let late =
        bench.proxy.rule(Rule::when(acquire_requests()).nth(1).then(Action::DelayReply(delay)));
    let guard = mutex.acquire("k").unwrap();
    // Asked in this order, for both run out.
    let on_server = bench.admin.pttl("k");
    let remaining = guard.remaining();
    assert_eq!(late.fired(), 1);
    assert!(remaining.as_millis() <= u128::try_from(on_server.max(0)).unwrap(), "{percent} %");
    if late.matched() == 1 {
        assert!(remaining <= expiry - delay, "{percent} %: {remaining:?}");
    }
    assert!(percent == 50 || late.matched() > 1, "{percent} %: the first lease was over");
}

fn release_whose_reply_is_lost_is_a_release(kind: Kind) {
    for action in [Action::ResetAfterForward, Action::CloseAfterForward, Action::TruncateReply(2)] {
        let bench = Bench::new(kind);
        let guard = bench.mutex().acquire("k").unwrap();
        let lost = bench.proxy.rule(Rule::when(release_requests()).nth(1).then(action));
        guard.release().unwrap();
        assert_eq!(lost.fired(), 1);
        assert!(lost.matched() > 1, "it was asked again");
        assert!(!bench.admin.exists("k"));
    }
}

fn release_whose_reply_never_comes_is_not_called_a_loss(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.mutex().acquire("k").unwrap();
    bench.proxy.rule(Rule::when(release_requests()).nth(1).then(Action::DropReply));
    let begun = Instant::now();
    let outcome = guard.release();
    assert!(matches!(outcome, Ok(()) | Err(Error::Unavailable { .. })), "{outcome:?}");
    assert!(begun.elapsed() < LONG_LEASE / 2);
    assert!(!bench.admin.exists("k"));
}

fn doubled_requests_do_no_harm(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex().expiry(RENEWED_LEASE);
    let scripts = Matcher::test(|args| args[0].starts_with(b"EVAL"));
    let doubled = bench.proxy.rule(Rule::when(scripts).then(Action::DuplicateRequest));
    let guard = mutex.acquire("k").unwrap();
    let waiter = mutex.acquiring("k");
    bench.queued("k", 1);
    guard.await_renewal();
    let first = guard.fence();
    guard.release().unwrap();
    let guard = waiter.end().0.unwrap();
    assert_eq!(bench.admin.get("k").as_deref(), Some(guard.value()));
    assert!(guard.fence() > first);
    guard.release().unwrap();
    assert!(!bench.admin.exists("k"));
    assert!(doubled.fired() >= 5, "{}", doubled.fired());
}

fn replies_byte_by_byte_are_understood(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex().expiry(LONG_LEASE / 2);
    let mut guard = mutex.acquire("other").unwrap();
    guard.extend(LONG_LEASE).unwrap();
    guard.release().unwrap();
    // Not before the scripts are loaded: in drops, these would take seconds.
    bench.proxy.drip(true);
    let mut guard = mutex.acquire("k").unwrap();
    guard.extend(LONG_LEASE).unwrap();
    assert!(bench.admin.pttl("k") > 30_000);
    let waiter = mutex.acquiring("k");
    bench.queued("k", 1);
    guard.release().unwrap();
    waiter.end().0.unwrap().release().unwrap();
    assert!(!bench.admin.exists("k"));
}

fn release_whose_reply_is_lost_until_after_the_lease_is_unknown(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex().expiry(ms(800)).no_renewal();
    let guard = mutex.acquire("k").unwrap();
    let held = bench.proxy.rule(Rule::when(release_requests()).first(1).then(Action::HoldReply));
    let releasing = thread::spawn(move || guard.release());
    assert!(held.wait_fired(PATIENCE), "it is carried out in time");
    thread::sleep(ms(900));
    bench.proxy.close_all();
    let error = releasing.join().unwrap().unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
}
