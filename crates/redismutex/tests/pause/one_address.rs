//! One address that comes to lead to another server. `cargo xtask slow failovers --rules` has the
//! cases in which that server was promoted over a minute ago.

use crate::TryUntilAnswered;
use redismutex::blocking::{Guard, RedisMutex};
use redismutex_testkit::{LONG_LEASE, Proxy, Server, eventually};
use std::thread::sleep;
use std::time::Duration;

const SHORT_LEASE: Duration = Duration::from_secs(2);
/// The time that a promoted server adds to its pause.
const ADDRESS_MOVE: Duration = Duration::from_secs(10);

fn connect(url: String, lease: Duration) -> RedisMutex {
    RedisMutex::builder(url).expiry(lease).connect().unwrap()
}

/// Returns the rest of the pause.
#[track_caller]
fn assert_paused(mutex: &RedisMutex) -> Duration {
    let error = mutex.try_until_answered("key").expect_err("two holders");
    error.retry_after().unwrap_or_else(|| panic!("{error}"))
}

/// Returns the promoted server, which lacks the lock, the address, which has not moved yet, and the
/// holder's guard.
fn lose_lock_in_promotion() -> (Server, Proxy, Guard) {
    let old = Server::start();
    let (new, address) = (Server::replica_of(&old), Proxy::start(old.address()));
    new.fall_behind();
    let guard = connect(address.url(), LONG_LEASE).acquire("key").unwrap();
    old.kill9();
    new.promote();
    (new, address, guard)
}

#[test]
fn longer_holder_that_returns_late_keeps_a_lock_that_a_promotion_has_lost() {
    let (new, address, guard) = lose_lock_in_promotion();
    let rival = connect(new.url(), SHORT_LEASE);
    assert_paused(&rival);
    sleep(SHORT_LEASE * 2);
    assert_paused(&rival);
    address.turn_to(new.address());
    eventually(|| new.admin().get("key").as_deref() == Some(guard.value()));
    assert!(rival.try_acquire("key").unwrap().is_none() && guard.is_valid());
}

/// The new server is older than the lease when the old one ends.
#[test]
fn holder_keeps_its_lock_if_the_new_server_has_run_beside_the_old() {
    let [old, new] = [(); 2].map(|()| Server::start());
    let [near, far] = [(); 2].map(|()| Proxy::start(old.address()));
    let guard = connect(near.url(), LONG_LEASE).acquire("key").unwrap();
    let rival = connect(far.url(), LONG_LEASE);
    assert!(rival.try_acquire("key").unwrap().is_none());
    far.turn_to(new.address());
    old.kill9();
    assert_paused(&rival);
    near.turn_to(new.address());
    eventually(|| new.admin().get("key").as_deref() == Some(guard.value()));
    assert!(rival.try_acquire("key").unwrap().is_none() && guard.is_valid());
}

/// The promotion is older than the pause, but the old primary has granted until now.
#[test]
fn new_client_pauses_if_the_address_moves_well_after_the_promotion() {
    let old = Server::start();
    let new = Server::replica_of(&old);
    new.promote();
    let _replica = Server::replica_of(&new);
    sleep(SHORT_LEASE * 2 + ADDRESS_MOVE);
    connect(old.url(), SHORT_LEASE).acquire("key").unwrap().leak();
    old.kill9();
    assert!(assert_paused(&connect(new.url(), SHORT_LEASE)) > SHORT_LEASE);
}

/// A client with a short lease has begun the pause, and that is over. The pause has not covered the
/// lost lock, whose lease is longer.
#[test]
fn longer_lease_resumes_a_pause_that_a_shorter_one_has_begun() {
    let old = Server::start();
    let [first, second] = [(); 2].map(|()| Server::replica_of(&old));
    first.fall_behind();
    second.fall_behind();
    connect(old.url(), LONG_LEASE).acquire("key").unwrap().leak();
    old.kill9();
    let [connected, _] = [&first, &second].map(|promoted| {
        promoted.promote();
        let mutex = connect(promoted.url(), SHORT_LEASE);
        assert_paused(&mutex);
        mutex
    });
    for promoted in [connected.clone(), connect(second.url(), SHORT_LEASE)] {
        eventually(|| promoted.try_acquire("other").is_ok());
    }
    assert_paused(&connected.with_expiry(LONG_LEASE));
    assert_paused(&connect(second.url(), LONG_LEASE));
}

/// The former primary may still run, and grant the lock there once its key has expired.
#[test]
fn restored_lock_does_not_pass_on_in_the_pause_of_a_promotion() {
    let (new, address, guard) = lose_lock_in_promotion();
    address.turn_to(new.address());
    eventually(|| new.admin().get("key").as_deref() == Some(guard.value()));
    guard.release().unwrap();
    assert_paused(&connect(new.url(), LONG_LEASE));
}

#[test]
fn client_with_acknowledged_by_does_not_shorten_the_pause_of_a_promotion() {
    let old = Server::start();
    let new = Server::replica_of(&old);
    new.promote();
    let _replica = Server::replica_of(&new);
    let plain = connect(new.url(), LONG_LEASE);
    assert_paused(&plain);
    let end = || new.admin().get("redismutex:{0}:era").unwrap().split(' ').nth(1).map(String::from);
    let before = end();
    let strict = RedisMutex::builder(new.url()).acknowledged_by(1).connect().unwrap();
    strict.try_until_answered("key").expect_err("two holders");
    assert!(end() >= before, "{:?} {before:?}", end());
}
