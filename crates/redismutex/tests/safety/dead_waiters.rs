//! The holder and many waiters die, and a surviving waiter gets the lock about one lease later.

use crate::support::{Bench, Kind, Mutex, ms, on_both_apis, within};
use redismutex::{Error, RedisMutex, blocking};
use redismutex_core::protocol::{Delivery, waiter_entry};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server, child};
use std::time::{Duration, Instant};

on_both_apis! {
    standby_is_not_held_up_by_dead_ones_before_it
    shortened_lease_is_told_to_the_first_waiter
    lease_that_is_shortened_and_lengthened_is_waited_for
}

const LEASE: Duration = ms(2000);
/// One second by design, and the rest for a stall. A lease for each dead waiter is far more.
const AFTER_LEASE: Duration = ms(6000);

#[test]
#[ignore = "runs in a child process"]
fn worker() {
    let Some(role) = child::role() else { return };
    let url = std::env::var("URL").unwrap();
    let waiters: usize = std::env::var("WAITERS").unwrap().parse().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let builder =
            RedisMutex::builder(url).expiry(LEASE).block_time(PATIENCE).reply_timeout(PATIENCE);
        let mutex = builder.connect().await.unwrap();
        let _guard = if role == "holder" { Some(mutex.acquire("k").await.unwrap()) } else { None };
        for _ in 0..waiters {
            let mutex = mutex.clone();
            tokio::spawn(async move {
                std::mem::forget(mutex.acquire("k").await.unwrap());
                child::say("granted");
            });
        }
        child::say("there");
        std::future::pending::<()>().await;
    });
}

/// Processes die at once, the first with the lock and all with waiters. How long the last waiter,
/// in a process that lives, waits from then on. `polls`: no messages reach any of them.
fn survivor_waits(processes: usize, waiters: usize, polls: bool) -> Duration {
    let server = Server::start();
    let admin = server.admin();
    let queued = |count: usize, dying: &[child::Process]| {
        let length = || admin.cmd(&["ZCARD", "redismutex:{k}:queue"]).int();
        // A stall may end the short lease, and then a waiter leaves the queue with the lock.
        let granted =
            || dying.iter().flat_map(child::Process::said).filter(|it| it == "granted").count();
        let there = within(PATIENCE, || length() == Some((count - granted()) as i64));
        assert!(there, "{:?} in the queue and {} granted, not {count}", length(), granted());
    };
    let url = match polls {
        true => {
            let rules = ["on", ">secret", "~*", "+@all", "resetchannels"];
            admin.acl_setuser("polls", &rules);
            format!("redis://polls:secret@{}/0", server.address())
        }
        false => server.url(),
    };
    let many = waiters.to_string();
    let mut dying = Vec::new();
    for number in 0..processes {
        let role = if number == 0 { "holder" } else { "waiter" };
        let process =
            child::spawn("dead_waiters::worker", role, &[("URL", &url), ("WAITERS", &many)]);
        assert!(process.heard("there", PATIENCE));
        dying.push(process);
        queued((number + 1) * waiters, &dying);
    }
    let survivor =
        Mutex::new(Kind::Blocking, url).expiry(LONG_LEASE).block(PATIENCE * 2).acquiring("k");
    queued(processes * waiters + 1, &dying);
    // All know their places by then.
    std::thread::sleep(ms(1200));
    dying.iter().for_each(child::Process::kill9);
    let (guard, wait) = survivor.guard_after(Instant::now());
    guard.release().unwrap();
    wait
}

#[test]
fn survivor_has_it_in_time_however_many_waiters_die() {
    let waits = std::thread::scope(|scope| {
        let wait = |waiters| scope.spawn(move || (waiters, survivor_waits(1, waiters, false)));
        let waits = [1, 30, 100, 1000].map(wait);
        waits.map(|it| it.join().unwrap())
    });
    assert!(waits.iter().all(|(_, wait)| *wait < LEASE + AFTER_LEASE), "{waits:?}");
}

/// As when their host dies.
#[test]
fn survivor_has_it_in_time_when_many_processes_die() {
    let waits = std::thread::scope(|scope| {
        let wait = |waiters| scope.spawn(move || (waiters, survivor_waits(8, waiters, false)));
        let waits = [1, 5].map(wait);
        waits.map(|it| it.join().unwrap())
    });
    // Where each had one waiter, the eight ahead of the survivor cost 2.8 s.
    assert!(waits.iter().all(|(_, wait)| *wait < LEASE + ms(2000) + AFTER_LEASE), "{waits:?}");
}

/// A dead waiter that polled counts as alive for a while, and all of them for the same while.
#[test]
fn survivor_has_it_in_time_when_all_poll() {
    let wait = survivor_waits(1, 30, true);
    assert!(wait < LEASE + ms(2500) + AFTER_LEASE, "{wait:?}");
}

/// While a leader was at work for days, one after the other.
fn standby_is_not_held_up_by_dead_ones_before_it(kind: Kind) {
    let bench = Bench::new(kind);
    bench.direct().expiry(ms(3000)).acquire("k").unwrap().leak();
    for id in 0..60 {
        let channel = format!("redismutex:{id:016x}");
        let dead = waiter_entry(LEASE, Delivery::Channel(&channel), id, "token", "dead");
        bench.admin.cmd(&[
            b"ZADD".as_slice(),
            &b"redismutex:{k}:queue"[..],
            id.to_string().as_bytes(),
            &dead,
        ]);
    }
    let begun = Instant::now();
    let (guard, _) = bench.direct().acquiring("k").guard_after(begun);
    assert!(begun.elapsed() < ms(3000) + AFTER_LEASE, "{:?}", begun.elapsed());
    guard.release().unwrap();
}

fn shortened_lease_is_told_to_the_first_waiter(kind: Kind) {
    let bench = Bench::new(kind);
    let mut guard = bench.direct().no_renewal().acquire("k").unwrap();
    let waiter = bench.direct().acquiring("k");
    bench.queued("k", 1);
    // It has looked at its place, and sleeps by the old lease.
    std::thread::sleep(ms(700));
    let mut shortened = guard.extend(ms(1000));
    // In a stall, the guard's new lease can end before the request is sent. The old one then stays.
    if matches!(shortened, Err(Error::Lost { .. })) {
        let mutex = blocking::RedisMutex::connect(bench.server.url()).unwrap();
        shortened = mutex.extend_by_token("k", guard.value(), ms(1000));
    }
    assert!(matches!(shortened, Ok(()) | Err(Error::Lost { .. })), "{shortened:?}");
    let leaked = Instant::now();
    guard.leak();
    let (guard, wait) = waiter.guard_after(leaked);
    assert!(wait < LONG_LEASE / 2, "{wait:?}");
    guard.release().unwrap();
}

fn lease_that_is_shortened_and_lengthened_is_waited_for(kind: Kind) {
    let bench = Bench::new(kind);
    let mut guard = bench.direct().no_renewal().acquire("k").unwrap();
    let waiter = bench.direct().acquiring("k");
    bench.queued("k", 1);
    std::thread::sleep(ms(700));
    guard.extend(ms(4000)).unwrap();
    // Lengthened again: the waiter looks too early, and goes on waiting.
    let leaked = Instant::now();
    guard.extend(ms(5000)).unwrap();
    guard.leak();
    let (guard, wait) = waiter.guard_after(leaked);
    assert!(wait > ms(4900) && wait < LONG_LEASE / 2, "{wait:?}");
    guard.release().unwrap();
}
