//! `wait_for_release = false`, through a proxy that holds requests or replies back.

use redismutex::{Error, RedisMutex, blocking, with_redismutex};
use redismutex_testkit::proxy::{Action, Matcher, Rule, RuleHandle};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, Server};
use std::time::Duration;

fn proxied() -> (Server, Proxy) {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    (server, proxy)
}

fn on_next_script(proxy: &Proxy, action: Action) -> RuleHandle {
    proxy.rule(Rule::when(Matcher::command("EVALSHA")).nth(1).then(action))
}

/// Only the reply to the release could tell this function that its key was deleted.
#[with_redismutex(mutex, key = "key", expiry = LONG_LEASE, wait_for_release = wait)]
async fn robbed(mutex: &RedisMutex, server: &Server, wait: bool) -> Result<(), Error> {
    assert!(server.admin().del("key"));
    Ok(())
}

#[tokio::test]
async fn the_macro_does_not_read_the_reply() {
    let server = Server::start();
    let mutex = RedisMutex::builder(server.url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .connect()
        .await
        .unwrap();
    assert!(matches!(robbed(&mutex, &server, true).await, Err(Error::Lost { .. })));
    robbed(&mutex, &server, false).await.unwrap();
}

#[test]
fn release_returns_while_its_reply_is_held_back() {
    let (server, proxy) = proxied();
    let builder =
        blocking::RedisMutex::builder(proxy.bare_url()).expiry(LONG_LEASE).block_time(PATIENCE);
    let mutex = builder.wait_for_release(false).connect().unwrap();
    let guard = mutex.acquire("key").unwrap();
    let held = on_next_script(&proxy, Action::HoldReply);
    // A release that waited would fail after two seconds.
    guard.release().unwrap();
    assert!(held.wait_fired(PATIENCE));
    assert!(!server.admin().exists("key"));
    proxy.let_go();
}

#[test]
fn another_mutex_waits_for_a_release_that_it_has_overtaken() {
    let (server, proxy) = proxied();
    let builder =
        blocking::RedisMutex::builder(proxy.bare_url()).expiry(LONG_LEASE).block_time(PATIENCE);
    let mutex = builder.wait_for_release(false).connect().unwrap();
    let other = blocking::RedisMutex::builder(server.bare_url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .connect()
        .unwrap();
    let delay = Action::DelayRequest(Duration::from_millis(100));
    mutex.with("overtaken", |_| on_next_script(&proxy, delay)).unwrap();
    assert!(other.try_acquire("overtaken").unwrap().is_some());
}

#[test]
fn a_known_loss_is_an_error() {
    let server = Server::start();
    let mutex = blocking::RedisMutex::builder(server.url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .connect()
        .unwrap()
        .with_wait_for_release(false);
    let lost = mutex.with_expiry(Duration::from_secs(1)).with("key", |guard| {
        server.admin().del("key");
        guard.lost();
    });
    assert!(matches!(lost, Err(Error::Lost { .. })), "{lost:?}");
}
