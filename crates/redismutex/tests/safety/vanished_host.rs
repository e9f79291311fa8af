//! A host vanishes with many waiters, and the server still counts its subscription.

use redismutex::blocking::RedisMutex;
use redismutex_testkit::proxy::{Direction, Proxy};
use redismutex_testkit::{Admin, LONG_LEASE, PATIENCE, Server, child, eventually, patient};
use std::thread;
use std::time::{Duration, Instant};

const QUEUE: &str = "redismutex:{k}:queue";
const KINDS: [&str; 3] = ["mutex", "share", "flight"];
const WAITERS: i64 = 6;
const BLOCK_TIME: Duration = Duration::from_secs(100);

fn client(url: &str, kind: &str) -> RedisMutex {
    let builder = RedisMutex::builder(patient(url)).expiry(LONG_LEASE).block_time(BLOCK_TIME);
    let mutex = builder.connect().unwrap();
    if kind == "share" { mutex.with_limit(1) } else { mutex }
}

fn take_turn(mutex: &RedisMutex, kind: &str) {
    match kind {
        "flight" => drop(mutex.get_or_compute("k", LONG_LEASE, || "result").unwrap()),
        _ => mutex.acquire("k").unwrap().release().unwrap(),
    }
}

#[test]
#[ignore = "runs in a child process"]
fn host() {
    let Some(kind) = child::role() else { return };
    let connect = || client(&std::env::var("URL").unwrap(), &kind);
    let shared = connect();
    thread::scope(|scope| {
        for _ in 0..WAITERS {
            // The flights of one client have a single entry in the queue.
            let (mutex, kind) = (if kind == "flight" { connect() } else { shared.clone() }, &kind);
            scope.spawn(move || take_turn(&mutex, kind));
        }
    });
}

fn await_waiters(admin: &Admin, count: i64) {
    eventually(|| admin.cmd(&["ZCARD", QUEUE]).int() == Some(count));
}

/// Queues the waiters of a process, and cuts it off without closing its connections.
fn vanish(server: &Server, kind: &str) -> (child::Process, Proxy) {
    let proxy = Proxy::start(server.address());
    let host = child::spawn("vanished_host::host", kind, &[("URL", &proxy.bare_url())]);
    await_waiters(&server.admin(), WAITERS);
    proxy.blackhole(Direction::Both);
    (host, proxy)
}

/// Dates all tickets back, as if the block time and the second after it had passed.
fn let_block_time_pass(admin: &Admin) {
    let script = "for _, waiter in ipairs(redis.call('ZRANGE', KEYS[1], 0, -1)) do
        redis.call('ZINCRBY', KEYS[1], ARGV[1], waiter) end";
    let by = format!("-{}", (BLOCK_TIME + Duration::from_secs(1)).as_micros());
    assert!(!admin.cmd(&["EVAL", script, "1", QUEUE, &by]).is_error());
}

fn for_each_kind(test: impl Fn(&Server, &str) + Sync) {
    thread::scope(|scope| {
        for kind in KINDS {
            let test = &test;
            scope.spawn(move || test(&Server::start(), kind));
        }
    });
}

#[test]
fn vanished_host_costs_one_lease_after_its_block_time() {
    for_each_kind(|server, kind| {
        let mutex = client(&server.bare_url(), kind);
        let guard = mutex.acquire("k").unwrap();
        let _host = vanish(server, kind);
        guard.release().unwrap();
        assert_eq!(mutex.inspect("k").unwrap().waiting, 5, "{kind}: the first is still in time");
        // The lease of that waiter is almost over. Another one would outlast `PATIENCE`.
        server.admin().cmd(&["PEXPIRE", "k", "1000"]);
        let_block_time_pass(&server.admin());
        let begun = Instant::now();
        take_turn(&mutex, kind);
        assert!(begun.elapsed() < PATIENCE, "{kind}: {:?}", begun.elapsed());
    });
}

#[test]
fn release_skips_all_waiters_whose_block_time_has_passed() {
    for_each_kind(|server, kind| {
        let mutex = client(&server.bare_url(), kind);
        let guard = mutex.acquire("k").unwrap();
        let _host = vanish(server, kind);
        let_block_time_pass(&server.admin());
        guard.release().unwrap();
        let seen = mutex.inspect("k").unwrap();
        assert_eq!((seen.holder, seen.waiting), (None, 0), "{kind}");
    });
}

/// As after a failover to a server whose clock is ahead.
#[test]
fn living_waiter_that_is_skipped_does_not_sleep_through_the_lease() {
    for_each_kind(|server, kind| {
        let (mutex, admin) = (client(&server.url(), kind), server.admin());
        let guard = mutex.acquire("k").unwrap();
        thread::scope(|scope| {
            let waiter = scope.spawn(|| take_turn(&mutex, kind));
            await_waiters(&admin, 1);
            // It has looked at its place, and sleeps until the lease ends.
            thread::sleep(Duration::from_millis(700));
            let_block_time_pass(&admin);
            guard.release().unwrap();
            eventually(|| waiter.is_finished());
        });
    });
}
