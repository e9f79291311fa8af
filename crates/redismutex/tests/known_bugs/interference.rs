//! Other clients tamper with the key of a held lock.

use crate::support::{Bench, Kind, RENEWED_LEASE, ms, on_both_apis};
use redismutex::Error;
use redismutex_testkit::{PATIENCE, eventually};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

on_both_apis! {
    foreign_changes_of_the_key_are_noticed_and_not_undone
    what_leaves_the_key_ours_is_no_loss
    fences_grow_over_everything_that_can_be_deleted
    a_restart_without_data_does_not_set_fences_back
    distant_waiters_wake_after_flushall_when_the_lease_ends
    distant_waiters_wake_after_flushall_if_lock_was_retaken
}

/// Each takes the key away, or makes it another's: a loss, and the next one gets what is left.
fn foreign_changes_of_the_key_are_noticed_and_not_undone(kind: Kind) {
    let interference: [(&[&str], Option<&str>); 9] = [
        (&["DEL", "k"], None),
        (&["UNLINK", "k"], None),
        // With any time left, a renewal right behind PEXPIRE would save the lock.
        (&["PEXPIRE", "k", "0"], None),
        (&["RENAME", "k", "elsewhere"], None),
        (&["FLUSHDB"], None),
        (&["SWAPDB", "0", "5"], None),
        (&["SET", "k", "another's", "PX", "60000"], Some("another's")),
        (&["SET", "k", "", "PX", "60000"], Some("")),
        (&["APPEND", "k", "x"], Some("ours, and more")),
    ];
    for (command, left) in interference {
        let bench = Bench::new(kind);
        let guard = bench.direct().expiry(ms(900)).acquire("k").unwrap();
        let value = guard.value().to_owned();
        bench.admin.cmd(command);
        assert!(guard.lost_within(PATIENCE), "{command:?}: nobody is told");
        assert!(!guard.is_valid(), "{command:?}");
        let outcome = guard.release();
        assert!(matches!(outcome, Err(Error::Lost { .. })), "{command:?}: {outcome:?}");
        let expected = left.map(|left| match left {
            "ours, and more" => format!("{value}x"),
            other => other.to_owned(),
        });
        // Ours had an expiry when it was taken over: it may be over by now, or before APPEND.
        let found = bench.admin.get("k");
        let lapsed = command[0] == "APPEND" && matches!(found.as_deref(), None | Some("x"));
        assert!(found == expected || lapsed, "{command:?}: {found:?}");
        bench.admin.del("k");
        bench.direct().acquire("k").unwrap().release().unwrap();
    }
}

/// Each leaves the record ours, with another expiry: the next renewal makes it long enough.
fn what_leaves_the_key_ours_is_no_loss(kind: Kind) {
    let commands = [
        ("k0", &["PERSIST", "k0"][..], 6000),
        ("k1", &["PEXPIRE", "k1", "60000"], 60_000),
        ("k2", &["PEXPIRE", "k2", "5500"], 6000),
    ];
    let bench = Bench::new(kind);
    let guards = commands.map(|(key, command, _)| {
        let guard = bench.direct().expiry(RENEWED_LEASE).acquire(key).unwrap();
        bench.admin.cmd(command);
        guard
    });
    let changed = Instant::now();
    for (guard, (key, command, most)) in guards.into_iter().zip(commands) {
        eventually(|| {
            let age = changed.elapsed();
            age + guard.remaining() > RENEWED_LEASE
        });
        assert!(guard.is_valid(), "{command:?}");
        assert!((1..=most).contains(&bench.admin.pttl(key)), "{command:?}");
        guard.release().unwrap();
        assert!(!bench.admin.exists(key), "{command:?}");
    }
}

fn fences_grow_over_everything_that_can_be_deleted(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.direct();
    let mut last = mutex.acquire("k").unwrap().fence();
    for command in [&["FLUSHALL"][..], &["DEL", "redismutex:{k}:grant"], &["FLUSHDB"]] {
        bench.admin.cmd(command);
        let guard = mutex.acquire("k").unwrap();
        assert!(guard.fence() > last, "{command:?}: {:?} after {last:?}", guard.fence());
        last = guard.fence();
        drop(guard);
    }
    // A record from a server whose clock was ahead is respected, however far.
    assert!(bench.is_released("k"));
    let ahead = "4000000000000000 1 t";
    bench.admin.cmd(&["SET", "redismutex:{k}:grant", ahead, "PX", "60000"]);

    let guard = mutex.acquire("k").unwrap();
    assert_eq!(guard.fence().map(u64::from), Some(4_000_000_000_000_001));
    assert!(guard.fence() > last);
}

fn a_restart_without_data_does_not_set_fences_back(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.direct().expiry(RENEWED_LEASE);
    let before = mutex.acquire("k").unwrap().fence();
    bench.server.restart();
    let guard = mutex.acquire("k").unwrap();
    assert!(guard.fence() > before, "{:?} after {before:?}", guard.fence());
    guard.release().unwrap();
}

/// Waiters of many processes, all of whom have looked at their place for the last time for long;
/// each takes its turn and lets go at once.
fn queue(bench: &Bench, count: usize) -> Vec<JoinHandle<Instant>> {
    let waiter = |so_many: usize| {
        let mutex = bench.mutex().expiry(ms(2000));
        let waiter = thread::spawn(move || {
            drop(mutex.acquire("k").unwrap());
            Instant::now()
        });
        bench.queued("k", so_many as i64);
        waiter
    };
    let waiters = (1..=count).map(waiter).collect();
    thread::sleep(ms(600));
    waiters
}

fn all_within(waiters: Vec<JoinHandle<Instant>>, since: Instant, patience: Duration) {
    for waiter in waiters {
        let wait = waiter.join().unwrap().saturating_duration_since(since);
        assert!(wait < patience, "{wait:?}");
    }
}

fn distant_waiters_wake_after_flushall_when_the_lease_ends(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.direct().expiry(ms(2000)).acquire("k").unwrap();
    let waiters = queue(&bench, 20);
    let flushed = Instant::now();
    bench.admin.flush_all();
    all_within(waiters, flushed, PATIENCE / 2);
    drop(guard);
}

fn distant_waiters_wake_after_flushall_if_lock_was_retaken(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.direct().expiry(ms(2000)).acquire("k").unwrap();
    let waiters = queue(&bench, 20);
    let flushed = Instant::now();
    bench.admin.flush_all();
    let other = bench.direct().acquire("k").unwrap();
    thread::sleep(ms(2500));
    other.release().unwrap();
    all_within(waiters, flushed, PATIENCE / 2);
    drop(guard);
}
