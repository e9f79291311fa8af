//! Calls to an unreachable server end in time, and a release is retried until it returns.

use crate::setting::{RENEWED_LEASE, ms};
use redismutex::{Error, RedisMutex, blocking};
use redismutex_testkit::{PATIENCE, Proxy, Server, random_key};
use std::time::Instant;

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
async fn holder_times_out_at_a_silent_server_before_any_acquire() {
    let server = Server::start();
    let mutex = RedisMutex::connect(server.bare_url()).await.unwrap();
    let paused = server.pause();
    let looking = tokio::time::timeout(PATIENCE, mutex.holder("key")).await;
    assert!(matches!(looking, Ok(Err(Error::Unavailable { .. }))), "{looking:?}");
    paused.resume();
}

#[test]
fn block_time_is_kept_while_connecting() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    proxy.accept_and_hang();
    let builder =
        blocking::RedisMutex::builder(proxy.bare_url()).block_time(ms(200)).delay(ms(100));
    let mutex = builder.reply_timeout(ms(1000)).build().unwrap();
    let begun = Instant::now();
    let outcome = mutex.acquire("key");
    assert!(matches!(outcome, Err(Error::Unavailable { .. })), "{outcome:?}");
    assert!(begun.elapsed() < ms(2500), "{:?}", begun.elapsed());
}
