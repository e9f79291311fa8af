//! Clients that find their server down.

use crate::support::{ms, within};
use redismutex::blocking::RedisMutex;
use redismutex::{Error, Loss};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, RENEWED_LEASE, Server, eventually};
use std::time::Instant;

/// Asserts that the next answer of the server is its pause.
fn assert_waits(mutex: &RedisMutex) -> String {
    let mut message = String::new();
    let is_pause = || {
        message = mutex.try_acquire("k").expect_err("the lock may be held").to_string();
        message.contains("paused for")
    };
    assert!(within(PATIENCE, is_pause), "{message}");
    message
}

#[test]
fn client_that_was_refused_waits_for_a_lease_at_a_young_server() {
    let server = Server::start();
    server.kill9();
    let mutex = crate::builder(server.url()).expiry(ms(6000)).block_time(ms(3000)).build().unwrap();
    mutex.try_acquire("k").unwrap_err();
    assert_eq!(mutex.try_acquire("k").unwrap_err().retry_after(), None);
    let restart = Instant::now();
    server.restart_empty();
    drop(mutex.acquire("k").unwrap());
    assert!(restart.elapsed() > ms(6000), "{:?}", restart.elapsed());
}

#[test]
fn client_that_was_refused_does_not_wait_at_a_server_that_kept_running() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    proxy.refuse();
    let mutex = crate::builder(proxy.url()).build().unwrap();
    mutex.try_acquire("k").unwrap_err();
    proxy.heal();
    // Shorter than a pause.
    mutex.with_block_time(LONG_LEASE / 2).acquire("k").unwrap().release().unwrap();
}

#[test]
fn holder_blames_the_other_holder_and_not_the_outage() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let mutex = crate::builder(proxy.url()).expiry(RENEWED_LEASE * 2).connect().unwrap();
    let guard = mutex.acquire("k").unwrap();
    // A renewal is also sent on the callers' connection, and would succeed there.
    proxy.cut();
    eventually(|| guard.lease().renewal_fault().is_some());
    server.admin().cmd(&["SET", "k", "other"]);
    proxy.heal();
    assert!(guard.lost_within(PATIENCE));
    assert_eq!(guard.lease().renewal_fault().map(|cause| cause.to_string()), None);
    let outcome = guard.release();
    assert!(matches!(outcome, Err(Error::Lost { loss: Loss::TakenAway, .. })), "{outcome:?}");
}

#[test]
fn quorum_in_its_pause_says_so() {
    let servers = [(); 3].map(|()| Server::start());
    let builder = crate::builder(servers[0].url());
    let mutex = builder.node(servers[1].url()).node(servers[2].url()).connect().unwrap();
    mutex.acquire("k").unwrap().release().unwrap();
    let has_met = |server: &Server| server.admin().exists("redismutex:{0}:era");
    eventually(|| {
        drop(mutex.try_acquire("other"));
        servers.iter().all(has_met)
    });
    servers.iter().for_each(Server::restart_empty);
    let message = assert_waits(&mutex);
    assert!(
        message.contains("could not acquire the lock: new locks are paused")
            && !message.contains("answered"),
        "{message}"
    );
    let named = |message: &str| {
        servers.iter().filter(|it| message.contains(&it.address().to_string())).count()
    };
    eventually(|| mutex.try_acquire("k").unwrap_err().retry_after().is_some());
    let message = assert_waits(&mutex);
    assert!(named(&message) >= 2 && message.contains("after a restart"), "{message}");
}
