//! When the failover pause starts, if the first client comes long after a promotion. The `pause`
//! tests have the two basic cases.

#[path = "../../support/late_client.rs"]
mod stage;

use crate::answered::TryUntilAnswered;
use redismutex::Error;
use redismutex::blocking::{Builder, RedisMutex};
use redismutex_testkit::{ManualSentinel, PATIENCE, RENEWED_LEASE, Server, eventually};
use stage::{LONG_AGO, Migration, assert_full_pause, client, first_client_is_not_paused, use_once};
use std::thread::sleep;
use std::time::Duration;

fn acknowledged(url: String) -> Builder {
    client(url).acknowledged_by(1)
}

/// Takes the lock and never releases it.
fn leak(client: Builder) {
    client.connect().unwrap().acquire("key").unwrap().leak();
}

/// A primary and its replicas, which have an era record, and a Sentinel that names the primary.
fn service<const REPLICAS: usize>() -> (ManualSentinel, Server, [Server; REPLICAS]) {
    let primary = Server::start();
    let replicas = [(); REPLICAS].map(|()| Server::replica_of(&primary));
    let sentinel = ManualSentinel::start(primary.address());
    use_once(client(sentinel.bare_url()), &primary, &replicas.each_ref());
    (sentinel, primary, replicas)
}

fn promote(sentinel: &ManualSentinel, new: &Server, replicas: &[&Server]) {
    new.promote();
    replicas.iter().for_each(|replica| replica.follow(new));
    sentinel.name(new.address());
}

#[test]
#[ignore = "sleeps for 80 s: cargo xtask slow failovers --rules"]
fn default_pause_is_over_80_s_after_a_promotion() {
    let defaults = |url| RedisMutex::builder(url).reply_timeout(PATIENCE);
    first_client_is_not_paused(defaults, Duration::from_secs(80));
}

#[test]
#[ignore = "sleeps for 21 s: cargo xtask slow failovers --rules"]
fn promotion_of_long_ago_starts_no_pause_with_acknowledged_by() {
    first_client_is_not_paused(acknowledged, LONG_AGO);
}

#[test]
#[ignore = "sleeps for 27 s: cargo xtask slow failovers --rules"]
fn holder_restores_its_lock_after_a_blue_green_migration() {
    let client = |url| client(url).expiry(RENEWED_LEASE).longest_lease(RENEWED_LEASE);
    let migration = Migration::prepare(client, LONG_AGO + RENEWED_LEASE);
    let connect = || client(migration.sentinel.bare_url()).connect().unwrap();
    let guard = connect().acquire("key").unwrap();
    migration.switch();
    let tried = connect().try_until_answered("key");
    assert!(matches!(tried, Ok(None) | Err(Error::Unavailable { .. })), "{tried:?}");
    eventually(|| migration.green.admin().get("key").as_deref() == Some(guard.value()));
    assert!(!guard.lost_within(RENEWED_LEASE));
    guard.release().unwrap();
}

/// The Sentinel sees no change of role, so only the replica's age shows the restart.
#[test]
#[ignore = "sleeps for 21 s: cargo xtask slow failovers --rules"]
fn restart_from_a_file_starts_a_full_pause() {
    let (sentinel, primary, [replica]) = service();
    primary.admin().cmd(&["SAVE"]);
    sleep(LONG_AGO);
    leak(client(sentinel.bare_url()));
    primary.restart();
    replica.wait_until_linked(&primary);
    assert!(!primary.admin().exists("key"));
    // Clients refuse the server until the Sentinel has read its new run id.
    eventually(|| client(sentinel.bare_url()).connect().is_ok());
    assert_full_pause(client(sentinel.bare_url()));
}

/// The era record names neither the primary's replication id nor its previous one.
#[test]
#[ignore = "sleeps for 21 s: cargo xtask slow failovers --rules"]
fn two_failovers_without_a_client_between_start_a_full_pause() {
    let (sentinel, first, [second, third, replica]) = service();
    first.kill9();
    promote(&sentinel, &second, &[&third, &replica]);
    second.kill9();
    promote(&sentinel, &third, &[&replica]);
    sleep(LONG_AGO);
    assert_full_pause(client(sentinel.bare_url()));
}

#[test]
#[ignore = "sleeps for 21 s: cargo xtask slow failovers --rules"]
fn flushall_long_after_a_promotion_starts_a_full_pause() {
    let (sentinel, old, [new, replica]) = service();
    old.kill9();
    promote(&sentinel, &new, &[&replica]);
    sleep(LONG_AGO);
    leak(client(sentinel.bare_url()));
    new.admin().flush_all();
    assert_full_pause(client(sentinel.bare_url()));
}

/// The old primary gets leases acknowledged until its last replica leaves, so the youngest replica
/// of the new primary decides.
#[test]
#[ignore = "sleeps for 21 s: cargo xtask slow failovers --rules"]
fn replica_that_stayed_on_the_old_primary_starts_a_full_pause() {
    let (sentinel, old, [new, early, late]) = service();
    promote(&sentinel, &new, &[&early]);
    sleep(LONG_AGO);
    leak(acknowledged(old.bare_url()));
    late.follow(&new);
    assert_full_pause(acknowledged(sentinel.bare_url()));
}

/// `CLIENT LIST` shows such a connection as an old replica, but it acknowledges nothing.
#[test]
#[ignore = "sleeps for 21 s: cargo xtask slow failovers --rules"]
fn old_connection_that_sends_sync_shortens_no_pause() {
    let (sentinel, old, [new, late]) = service();
    promote(&sentinel, &new, &[]);
    let backup = new.admin();
    sleep(LONG_AGO);
    backup.send(&["SYNC"]).unwrap();
    eventually(|| new.admin().info("replication", "connected_slaves").as_deref() == Some("1"));
    let tried = acknowledged(sentinel.bare_url()).connect().unwrap().try_until_answered("key");
    assert!(matches!(tried, Err(Error::Unavailable { .. })), "{tried:?}");
    leak(acknowledged(old.bare_url()));
    late.follow(&new);
    assert_full_pause(acknowledged(sentinel.bare_url()));
}
