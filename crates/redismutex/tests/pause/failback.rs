//! One address passes between servers that do not restart.

use redismutex::Error;
use redismutex::blocking::RedisMutex;
use redismutex_core::protocol::failover::ERA;
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, Server};
use std::time::Duration;

use crate::{TryUntilAnswered, connect};

/// Makes `server` a replica of `other`, which lacks all that `server` has granted, and promotes it
/// again.
fn fail_back(server: &Server, other: &Server) {
    server.follow(other);
    server.promote();
    server.admin().kill_clients();
}

fn assert_paused(tried: Result<Option<impl std::fmt::Debug>, Error>) {
    assert!(tried.as_ref().is_err_and(|error| error.retry_after().is_some()), "{tried:?}");
}

#[test]
fn client_that_has_missed_both_failovers_begins_the_pause() {
    let [server, other] = [(); 2].map(|()| Server::start());
    let mutex = connect(server.url());
    mutex.acquire("key").unwrap().release().unwrap();
    fail_back(&server, &other);
    assert_paused(mutex.try_until_answered("key"));
}

/// Both promotions leave the same `master_replid2`.
#[test]
fn second_promotion_from_the_same_primary_is_noticed() {
    let [server, other] = [(); 2].map(|()| Server::start());
    fail_back(&server, &other);
    let former = || server.admin().info("replication", "master_replid2");
    let first = former();
    // The first promotion may cost a pause too, which is as long as this lease.
    let mutex = RedisMutex::builder(server.url()).expiry(Duration::from_secs(1));
    let mutex = mutex.block_time(PATIENCE).connect().unwrap();
    drop(mutex.acquire("first").unwrap());
    fail_back(&server, &other);
    assert_eq!(former(), first);
    assert_paused(mutex.with_expiry(LONG_LEASE).try_until_answered("key"));
}

#[test]
fn first_replica_is_no_failback() {
    let server = Server::start();
    let mutex = connect(server.url());
    mutex.acquire("key").unwrap().release().unwrap();
    let history = server.history();
    let _replica = Server::replica_of(&server);
    assert_ne!(server.history(), history);
    server.admin().kill_clients();
    assert!(mutex.try_until_answered("key").unwrap().is_some());
    assert!(!server.admin().exists(std::str::from_utf8(ERA).unwrap()));
}

/// If the release went on to the new primary, it would restore the lock there, which ends the pause
/// for it under a successor that the failover has lost.
#[test]
fn release_at_a_demoted_primary_reports_the_loss_and_restores_nothing() {
    let [old, new] = [(); 2].map(|()| Server::start());
    let address = Proxy::start(old.address());
    let guard = connect(address.url()).acquire("key").unwrap();
    assert!(connect(address.url()).release_by_force("key").unwrap());
    old.follow(&new);
    address.turn_to(new.address());
    assert!(matches!(guard.release(), Err(Error::Lost { .. })));
    assert_eq!(new.admin().keys_matching("*key*"), [""; 0]);
}
