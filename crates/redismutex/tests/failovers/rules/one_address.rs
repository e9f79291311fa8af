//! One address that leads to a server whose promotion is old. The `pause` tests have the cases with
//! a recent one.

use crate::answered::TryUntilAnswered;
use redismutex::blocking::RedisMutex;
use redismutex_testkit::{LONG_LEASE, Proxy, Server};
use std::thread::sleep;
use std::time::Duration;

/// A promotion is old after 70 s, and ages are in whole seconds.
const LONG_AGO: Duration = Duration::from_secs(73);

fn connect(url: String) -> RedisMutex {
    RedisMutex::builder(url).expiry(LONG_LEASE).connect().unwrap()
}

/// A copy of `primary` that was promoted long ago, and the replica that dates its promotion.
fn promoted_copy(primary: &Server) -> (Server, Server) {
    let copy = Server::replica_of(primary);
    copy.promote();
    let replica = Server::replica_of(&copy);
    sleep(LONG_AGO);
    (copy, replica)
}

#[test]
#[ignore = "sleeps for 73 s: cargo xtask slow failovers --rules"]
fn lock_tried_at_a_standby_does_not_use_up_the_pause_of_the_later_switch() {
    let blue = Server::start();
    let (green, _replica) = promoted_copy(&blue);
    let address = Proxy::start(blue.address());
    let _held = connect(blue.url()).acquire("key").unwrap();
    let rival = connect(address.url());
    assert!(rival.try_acquire("key").unwrap().is_none());
    connect(green.url()).try_acquire("smoke test").unwrap().unwrap().release().unwrap();
    address.turn_to(green.address());
    blue.kill9();
    let error = rival.try_until_answered("key").expect_err("two holders");
    assert!(error.retry_after().is_some(), "{error}");
}

#[test]
#[ignore = "sleeps for 73 s: cargo xtask slow failovers --rules"]
fn flush_at_a_server_that_was_promoted_long_ago_pauses_no_new_client() {
    let (server, _replica) = promoted_copy(&Server::start());
    server.admin().flush_all();
    assert!(connect(server.url()).try_acquire("key").unwrap().is_some());
}
