//! The queue with dead waiters, a dead holder, or a value of another type under its key.

use crate::setting::{eventually, ms};
use redismutex::{Error, RedisMutex, blocking};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server, random_key};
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
        matches!(error, Error::Config { .. })
            && error.to_string().contains("redismutex's own keys"),
        "{error}"
    );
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

#[test]
fn busy_try_uses_up_the_chosen_owner_token() {
    let server = Server::start();
    let mutex = super::connect(&server.url());
    let (holder, chosen) = (mutex.acquire("key").unwrap(), mutex.with_value("mine"));
    assert!(chosen.try_acquire("key").unwrap().is_none());
    holder.release().unwrap();
    assert_ne!(chosen.acquire("key").unwrap().value(), "mine");
}
