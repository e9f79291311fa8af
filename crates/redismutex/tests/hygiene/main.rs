//! Thousands of locks leak no keys, queues, connections, threads, descriptors or memory.
//!
//! What is counted here belongs to the whole process, so the tests take turns.

#![cfg(all(feature = "tokio", feature = "blocking"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod census;

use census::Census;
use redismutex::{RedisMutex, blocking};
use redismutex_testkit::{Admin, LONG_LEASE, PATIENCE, Server, eventually};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

static TURN: Mutex<()> = Mutex::new(());

fn my_turn() -> MutexGuard<'static, ()> {
    let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    // With the feature `signal`, tokio's first runtime opens descriptors for the whole process.
    drop(runtime());
    turn
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// Waits until locks are gone, which must be long before a `LONG_LEASE` would end.
#[track_caller]
fn released(are_gone: impl FnMut() -> bool) {
    let begun = Instant::now();
    eventually(are_gone);
    assert!(begun.elapsed() < LONG_LEASE / 2, "the locks have expired, and were not released");
}

/// Every key expires, and what holds a lock or a place in a queue is gone.
fn assert_no_key_stays(admin: &Admin) {
    for key in admin.keys_matching("*") {
        assert!(key.ends_with(":grant") || key.ends_with("}:leases"), "{key} is left over");
        assert!(admin.pttl(&key) > 0, "{key} would live forever");
    }
}

/// One round of everything that the async API does, on a few keys.
async fn round(mutex: &RedisMutex, round: usize) {
    let key = format!("key{}", round % 7);
    let mut guard = mutex.acquire(&key).await.unwrap();
    let (waiter, brief) = (mutex.clone(), mutex.clone().with_block_time(Duration::from_millis(2)));
    let name = key.clone();
    let waiter = tokio::spawn(async move { waiter.acquire(&name).await.unwrap() });
    match round % 4 {
        0 => drop(brief.acquire(&key).await.unwrap_err()),
        1 => drop(mutex.try_acquire(&key).await.unwrap()),
        2 => guard.extend(LONG_LEASE).await.unwrap(),
        _ => drop(tokio::time::timeout(Duration::from_micros(300), mutex.acquire(&key)).await),
    }
    if round.is_multiple_of(3) {
        drop(guard);
    } else {
        guard.release().await.unwrap();
    }
    waiter.await.unwrap().release().await.unwrap();
}

#[test]
fn thousands_of_async_locks_leave_nothing_behind() {
    let _turn = my_turn();
    let server = Server::start();
    let admin = server.admin();
    let before = Census::take(&admin);
    let runtime = runtime();
    let mutex = runtime
        .block_on(
            RedisMutex::builder(server.url()).expiry(LONG_LEASE).block_time(PATIENCE).connect(),
        )
        .unwrap();
    let rounds = |from: usize, to: usize| {
        for number in from..to {
            runtime.block_on(round(&mutex, number));
        }
    };
    rounds(0, 500);
    let warm = Census::take(&admin);
    rounds(500, 3000);
    let after = Census::take(&admin);
    released(|| admin.keys_matching("key*").is_empty());
    assert_no_key_stays(&admin);
    after.assert_no_more_than(&warm);
    drop(mutex);
    drop(runtime);
    eventually(|| Census::take(&admin).is_back_to(&before));
}

#[test]
fn thousands_of_blocking_locks_leave_nothing_behind() {
    let _turn = my_turn();
    let server = Server::start();
    let admin = server.admin();
    let before = Census::take(&admin);
    let mutex = blocking::RedisMutex::builder(server.url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .connect()
        .unwrap();
    let cycles = |count: usize| {
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for number in 0..count {
                        let guard = mutex.acquire(format!("key{}", number % 2)).unwrap();
                        if number % 3 == 0 { drop(guard) } else { guard.release().unwrap() }
                    }
                });
            }
        });
    };
    cycles(300);
    let warm = Census::take(&admin);
    cycles(1500);
    let after = Census::take(&admin);
    released(|| !admin.exists("key0") && !admin.exists("key1"));
    assert_no_key_stays(&admin);
    after.assert_no_more_than(&warm);
    drop(mutex);
    eventually(|| Census::take(&admin).is_back_to(&before));
}

#[test]
fn mutexes_that_come_and_go_leave_no_thread_and_no_connection() {
    let _turn = my_turn();
    let server = Server::start();
    let admin = server.admin();
    let before = Census::take(&admin);
    let runtime = runtime();
    for number in 0..60 {
        runtime.block_on(async {
            let mutex = RedisMutex::builder(server.url())
                .expiry(LONG_LEASE)
                .block_time(PATIENCE)
                .connect()
                .await
                .unwrap();
            let guard = mutex.acquire("k").await.unwrap();
            if number % 2 == 0 { drop(guard) } else { guard.release().await.unwrap() }
        });
        let mutex = blocking::RedisMutex::builder(server.url())
            .expiry(LONG_LEASE)
            .block_time(PATIENCE)
            .connect()
            .unwrap();
        mutex.acquire("k").unwrap().release().unwrap();
    }
    drop(runtime);
    eventually(|| Census::take(&admin).is_back_to(&before));
}

#[test]
fn ten_thousand_guards_share_two_connections_and_are_renewed() {
    const GUARDS: usize = 10_000;
    let _turn = my_turn();
    let server = Server::start();
    let admin = server.admin();
    let before = Census::take(&admin);
    let runtime = runtime();
    // With a shorter lease, the renewals of a debug build need a whole core.
    let expiry = Duration::from_secs(15);
    let builder = RedisMutex::builder(server.url()).expiry(expiry).block_time(PATIENCE);
    let mutex = runtime.block_on(builder.connect()).unwrap();
    let guards = runtime.block_on(async {
        let mut taking = JoinSet::new();
        for number in 0..GUARDS {
            let mutex = mutex.clone();
            taking.spawn(async move { mutex.acquire(format!("key{number}")).await.unwrap() });
        }
        taking.join_all().await
    });
    let all = Instant::now();
    let held = Census::take(&admin);
    assert!(admin.client_count() <= 2, "{} connections", admin.client_count());
    let threads = held.threads.saturating_sub(before.threads);
    assert!(threads <= 6, "{threads} threads for {GUARDS} guards");
    // Longer than the lease: without renewal all would be over.
    while all.elapsed() < expiry + Duration::from_secs(1) {
        std::thread::sleep(Duration::from_millis(50));
    }
    let valid = guards.iter().filter(|guard| guard.is_valid()).count();
    assert_eq!(valid, GUARDS);
    assert!(admin.client_count() <= 2, "{} connections", admin.client_count());
    drop(guards);
    eventually(|| {
        admin.keys_matching("key*").is_empty() && admin.keys_matching("*:queue").is_empty()
    });
    assert_no_key_stays(&admin);
    drop((mutex, runtime));
    eventually(|| Census::take(&admin).is_back_to(&before));
}

/// Names that were fought over once are not remembered.
#[test]
fn thousands_of_contended_names_leave_no_channel_and_no_queue() {
    let _turn = my_turn();
    let server = Server::start();
    let admin = server.admin();
    let runtime = runtime();
    let mutex = runtime
        .block_on(
            RedisMutex::builder(server.url()).expiry(LONG_LEASE).block_time(PATIENCE).connect(),
        )
        .unwrap();
    runtime.block_on(async {
        let mut fights = JoinSet::new();
        for number in 0..2500_u64 {
            let mutex = mutex.clone();
            fights.spawn(async move {
                let key = format!("name{number}");
                let guard = mutex.acquire(&key).await.unwrap();
                let cancelled = Duration::from_micros(number % 40 * 50);
                let waiting = tokio::time::timeout(cancelled, mutex.acquire(&key)).await;
                assert!(waiting.is_err(), "{key} is held");
                guard.release().await.unwrap();
            });
        }
        fights.join_all().await;
    });
    let channels = || admin.cmd(&["PUBSUB", "CHANNELS"]).parts().len();
    assert!(channels() <= 1, "{} channels for one process", channels());
    released(|| {
        admin.keys_matching("name*").is_empty() && admin.keys_matching("*:queue").is_empty()
    });
    let guard = runtime.block_on(mutex.try_acquire("name7")).unwrap();
    assert!(guard.is_some(), "the process can still lock");
    drop((guard, mutex, runtime));
    eventually(|| channels() == 0);
    assert_no_key_stays(&admin);
}
