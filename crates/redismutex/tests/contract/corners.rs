//! What is rare, and was wrong once.

use crate::any_api::{RENEWED_LEASE, eventually, ms};
use redismutex::{Error, RedisMutex, blocking};
use redismutex_core::protocol::LockKeys;
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, Server, random_key};
use std::time::Instant;

/// Somebody looks at all channels, as some tools do: that makes no dead waiter alive.
#[test]
fn pattern_subscribers_do_not_count_as_live_waiters() {
    let (server, key) = (Server::start(), random_key());
    let mutex = blocking::RedisMutex::builder(server.url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .connect()
        .unwrap();
    let viewer = server.admin();
    viewer.cmd(&["PSUBSCRIBE", "*"]);
    let guard = mutex.acquire(&key).unwrap();
    let queue = format!("redismutex:{{{key}}}:queue");
    let admin = server.admin();
    for dead in 0..3 {
        admin.cmd(&["ZADD", &queue, "1", &format!("60000 5 redismutex:gone {dead} dead{dead}")]);
    }
    guard.release().unwrap();
    assert_eq!(admin.get(&key), None, "granted to a client that is gone");
}

#[test]
fn a_queue_of_another_type_keeps_nobody_from_releasing() {
    let (server, key) = (Server::start(), random_key());
    let mutex = blocking::RedisMutex::builder(server.url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .connect()
        .unwrap();
    let guard = mutex.acquire(&key).unwrap();
    let queue = format!("redismutex:{{{key}}}:queue");
    server.admin().cmd(&["SET", &queue, "something else"]);
    guard.release().unwrap();
    assert_eq!(server.admin().get(&key), None);
    let error = mutex.acquire(&key).unwrap_err();
    assert!(
        matches!(error, Error::Config { .. }) && error.to_string().contains("companion keys"),
        "{error}"
    );
}

/// The server is away for longer than the first lease would have lasted.
#[test]
fn a_renewed_lock_is_given_back_after_an_outage() {
    let (server, key) = (Server::start(), random_key());
    let proxy = Proxy::start(server.address());
    let builder = blocking::RedisMutex::builder(proxy.url()).expiry(RENEWED_LEASE);
    let mutex = builder.connect().unwrap();
    let guard = mutex.acquire(&key).unwrap();
    std::thread::sleep(ms(7000));
    proxy.cut();
    // Only a release can remove the key now.
    server.admin().cmd(&["PERSIST", &key]);
    drop(guard);
    std::thread::sleep(ms(1000));
    assert!(server.admin().exists(&key), "there is something to give back");
    proxy.heal();
    redismutex_testkit::eventually(|| !server.admin().exists(&key));
}

#[tokio::test]
async fn a_look_at_a_silent_server_ends_without_any_acquire_before() {
    let server = Server::start();
    let mutex = RedisMutex::connect(server.url()).await.unwrap();
    let paused = server.pause();
    let looking = tokio::time::timeout(PATIENCE, mutex.holder("key")).await;
    assert!(matches!(looking, Ok(Err(Error::Unavailable { .. }))), "{looking:?}");
    paused.resume();
}

#[test]
fn runtime_without_io_is_served_all_the_same() {
    let server = Server::start();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let connecting =
        async { tokio::time::timeout(PATIENCE, RedisMutex::connect(server.url())).await };
    let outcome = runtime.block_on(connecting);
    assert!(matches!(outcome, Ok(Ok(_))), "{outcome:?}");
}

/// The connection was opened in a runtime that could read it.
#[test]
fn mutex_moves_to_a_runtime_without_io() {
    let server = Server::start();
    let runtime = || tokio::runtime::Builder::new_current_thread();
    let first = runtime().enable_all().build().unwrap();
    let mutex = first.block_on(RedisMutex::connect(server.url())).unwrap();
    let round = async || mutex.acquire("key").await.unwrap().release().await.unwrap();
    runtime().enable_time().build().unwrap().block_on(round());
    runtime().build().unwrap().block_on(round());
    drop(first);
    let begun = Instant::now();
    runtime().build().unwrap().block_on(round());
    assert!(begun.elapsed() < ms(2500), "{:?}", begun.elapsed());
    assert_eq!(server.admin().client_count(), 1, "one connection serves them all");
}

#[test]
fn block_time_is_kept_while_connecting() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    proxy.accept_and_hang();
    let builder = blocking::RedisMutex::builder(proxy.url()).block_time(ms(200)).delay(ms(100));
    let mutex = builder.reply_timeout(ms(1000)).build().unwrap();
    let begun = Instant::now();
    let outcome = mutex.acquire("key");
    assert!(matches!(outcome, Err(Error::Unavailable { .. })), "{outcome:?}");
    assert!(begun.elapsed() < ms(2500), "{:?}", begun.elapsed());
}

/// The first in the queue has been told little: it looks soon, however seldom it would poll.
#[tokio::test]
async fn first_waiter_takes_over_from_dead_holder_despite_long_delay() {
    let (server, key) = (Server::start(), random_key());
    let first = RedisMutex::builder(server.url()).renew(false).block_time(ms(1000)).delay(ms(100));
    let first = first.expiry(ms(2000)).connect().await.unwrap();
    first.with_block_time(PATIENCE).acquire(&key).await.unwrap().leak();
    let builder = RedisMutex::builder(server.url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .delay(PATIENCE);
    let second = builder.connect().await.unwrap();
    let begun = Instant::now();
    let guard = second.acquire(&key).await.unwrap();
    assert!(begun.elapsed() < PATIENCE / 2, "{:?}", begun.elapsed());
    guard.release().await.unwrap();
    eventually("given back", async || server.admin().get(&key).is_none()).await;
}

/// Futures of callers grow by it, and are moved about.
#[test]
fn future_of_an_acquisition_is_small() {
    let mutex = RedisMutex::builder("redis://127.0.0.1:1").build().unwrap();
    let size = size_of_val(&mutex.acquire("key"));
    assert!(size <= 2048, "{size} bytes");
}

/// Its companions need a number that lies in its slot.
#[test]
fn key_with_a_brace_costs_little_more_than_a_plain_one() {
    let cost = |end: &str| {
        let names = || (0..10_000).map(|n| LockKeys::of(format!("key{n}{end}").as_bytes()));
        let time = || {
            let begun = Instant::now();
            assert!(names().all(|it| it.is_ok()));
            begun.elapsed()
        };
        // The first round fills the table of numbers.
        time();
        (0..3).map(|_| time()).min().unwrap()
    };
    let (plain, odd) = (cost(":"), cost("}"));
    assert!(odd < plain * 20, "{odd:?} and {plain:?}");
}
