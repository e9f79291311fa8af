//! Demonstrates the documented limits: a failover or an eviction can give a lock two holders.

use redismutex::blocking::RedisMutex;
use redismutex_testkit::{LONG_LEASE, PATIENCE, RENEWED_LEASE, Server, eventually, random_key};

/// The replica takes over before the last grant has reached it.
#[test]
fn a_failover_may_grant_twice_and_the_fences_tell() {
    let (old, new, key) = (Server::start(), Server::start(), random_key());
    let (host, port) = ("127.0.0.1".to_owned(), old.port().to_string());
    new.admin().cmd(&["REPLICAOF", &host, &port]);
    // Cut off from the old primary, promoted, and taken for the primary by everybody who connects
    // now.
    new.admin().cmd(&["REPLICAOF", "NO", "ONE"]);
    let first = RedisMutex::builder(old.url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .connect()
        .unwrap()
        .acquire(&key)
        .unwrap();
    // The pause lasts for this client's expiry, which the first lease outlasts.
    let second = RedisMutex::builder(new.url())
        .expiry(RENEWED_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .connect()
        .unwrap()
        .acquire(&key)
        .unwrap();
    assert!(first.is_valid() && second.is_valid(), "two holders without acknowledged_by");
    assert!(
        second.fence().unwrap() > first.fence().unwrap(),
        "but a store that checks fences refuses the first"
    );
}

#[test]
fn an_evicted_lock_may_be_granted_twice() {
    let (server, key) = (Server::start(), random_key());
    let admin = server.admin();
    let mutex = RedisMutex::builder(server.url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .connect()
        .unwrap();
    let first = mutex.acquire(&key).unwrap();
    admin.cmd(&["CONFIG", "SET", "maxmemory-policy", "allkeys-random"]);
    admin.cmd(&["CONFIG", "SET", "maxmemory", "1"]);
    eventually(|| {
        admin.cmd(&["SET", "more", "data"]);

        !admin.exists(&key)
    });

    admin.cmd(&["CONFIG", "SET", "maxmemory", "0"]);
    let second = mutex.acquire(&key).unwrap();
    assert!(first.is_valid() && second.is_valid(), "two holders, until the first one's renewal");
    assert!(second.fence().unwrap() > first.fence().unwrap());
}
