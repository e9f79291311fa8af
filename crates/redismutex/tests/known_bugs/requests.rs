//! What a lock costs the server: how many requests, how many connections, and which it can do
//! without.

use crate::support::{
    Bench, Kind, Mutex, RENEWED_LEASE, acquire_requests, ms, on_both_apis, release_requests, within,
};
use redismutex_testkit::proxy::Matcher;
use redismutex_testkit::{PATIENCE, Server, eventually};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

on_both_apis! {
    one_request_takes_it_and_one_gives_it_back
    a_hand_over_takes_a_few_requests_however_many_wait
    a_slow_network_is_not_added_to_block_time_again_and_again
    hundreds_of_waiters_survive_cut_connections_without_a_storm
    waiters_survive_a_flushed_server_without_a_storm
    what_may_be_denied_is_done_without
}

fn scripts() -> Matcher {
    Matcher::test(|args| args[0].starts_with(b"EVAL"))
}

fn one_request_takes_it_and_one_gives_it_back(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = bench.mutex();
    mutex.acquire("k").unwrap().release().unwrap();
    bench.proxy.clear_log();
    let begun = Instant::now();
    for _ in 0..10 {
        mutex.acquire("k").unwrap().release().unwrap();
    }
    assert_eq!(bench.proxy.requests_matching(&acquire_requests()), 10);
    assert_eq!(bench.proxy.requests_matching(&release_requests()), 10);
    assert_eq!(bench.requests_besides_readings(begun), 20, "and nothing else");
}

/// This many clients acquire the lock in turn, and release it at once.
fn crowd(mutex: &Mutex, count: usize) -> Vec<JoinHandle<()>> {
    let turn = |mutex: Mutex| thread::spawn(move || drop(mutex.acquire("k").unwrap()));
    (0..count).map(|_| turn(mutex.clone())).collect()
}

fn a_hand_over_takes_a_few_requests_however_many_wait(kind: Kind) {
    const WAITERS: usize = 30;
    let bench = Bench::new(kind);
    let mutex = bench.mutex();
    let guard = mutex.acquire("k").unwrap();
    let waiters = crowd(&mutex, WAITERS);
    bench.queued("k", WAITERS as i64);
    bench.proxy.clear_log();
    guard.release().unwrap();
    waiters.into_iter().for_each(|waiter| waiter.join().unwrap());
    assert!(bench.is_released("k"));
    let requests = bench.proxy.requests_matching(&scripts());
    assert!(requests <= 4 * WAITERS, "{requests} requests for {WAITERS} hand-overs");
}

fn a_slow_network_is_not_added_to_block_time_again_and_again(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.direct().acquire("k").unwrap();
    let mutex = bench.mutex().block(ms(600)).delay(ms(50));
    // Opens the connection.
    mutex.clone().patient().acquire("other").unwrap().release().unwrap();
    bench.proxy.delay_all(ms(100));
    bench.proxy.clear_log();
    let begun = Instant::now();
    assert!(mutex.acquire("k").is_err());
    assert!(begun.elapsed() >= ms(600), "{:?}", begun.elapsed());
    // Three round trips fit into the block time, and a last request comes at its end.
    let requests = bench.proxy.requests_matching(&acquire_requests());
    assert!(requests <= 5, "{requests} requests in {:?}", begun.elapsed());
    assert!(guard.is_valid());
}

fn hundreds_of_waiters_survive_cut_connections_without_a_storm(kind: Kind) {
    // They have to be back before they can be cut off again.
    storm(kind, 200, RENEWED_LEASE, |bench| eventually(|| bench.admin.kill_clients() > 0));
}

/// The queue is deleted too. Those far back in a long one would find out when they next look, after
/// a minute at most; these few do within seconds.
fn waiters_survive_a_flushed_server_without_a_storm(kind: Kind) {
    storm(kind, 8, ms(2000), |bench| bench.admin.flush_all());
}

/// Something happens to all waiters at once, several times; the server is not asked much more often
/// for it, and all of them get their turn.
fn storm(kind: Kind, count: usize, expiry: Duration, strike: impl Fn(&Bench)) {
    const STRIKES: usize = 3;
    let bench = Bench::new(kind);
    let mutex = bench.mutex().expiry(expiry);
    let guard = mutex.acquire("k").unwrap();
    let waiters = crowd(&mutex, count);
    bench.queued("k", count as i64);
    // By now all have looked at their place for the last time for long.
    thread::sleep(ms(600));
    bench.proxy.clear_log();
    let begun = Instant::now();
    for _ in 0..STRIKES {
        strike(&bench);
        thread::sleep(ms(500));
    }
    let rounds = STRIKES + 2 + usize::try_from(begun.elapsed().as_secs()).unwrap();
    let requests = bench.proxy.requests_matching(&scripts());
    assert!(requests <= rounds * 2 * count + 20, "{requests} requests in {:?}", begun.elapsed());
    drop(guard);
    waiters.into_iter().for_each(|waiter| waiter.join().unwrap());
    assert!(begun.elapsed() < PATIENCE, "{:?}", begun.elapsed());
    assert!(bench.is_released("k"));
    assert!(within(PATIENCE, || bench.admin.keys_matching("*:queue").is_empty()));
}

fn what_may_be_denied_is_done_without(kind: Kind) {
    let denied = [
        "-hello",
        "-script",
        "-subscribe",
        "-publish",
        "-client",
        "-info",
        "-config",
        "-ping",
        "-select",
        "-command",
    ];
    for denied in denied {
        let server = Server::start();
        let admin = server.admin();
        admin.acl_setuser("app", &["on", ">secret", "~*", "&*", "+@all", denied]);
        let bench = Bench::on(kind, server);
        let url = bench.server.url().replace("redis://", "redis://app:secret@");
        let mutex = Mutex::new(kind, url).patient().delay(ms(50));
        let guard = mutex.acquire("k").unwrap_or_else(|error| panic!("{denied}: {error}"));
        let waiter = mutex.acquiring("k");
        bench.queued("k", 1);
        let before = guard.fence();
        guard.release().unwrap_or_else(|error| panic!("{denied}: {error}"));
        let guard = waiter.end().0.unwrap_or_else(|error| panic!("{denied}: {error}"));
        assert!(guard.fence() > before, "{denied}");
        guard.release().unwrap();
        assert!(bench.is_released("k"), "{denied}");
    }
}
