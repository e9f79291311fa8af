//! Failovers under Sentinels that forget the last grants.

use crate::{Setup, living_keep_their_locks};
use redismutex::Error;
use redismutex::blocking::RedisMutex;
use redismutex_testkit::{LONG_LEASE, PATIENCE, Sentinels, Server, eventually};
use std::time::{Duration, Instant};

/// Longer than a failover takes on a busy machine: the holder has to reach the new primary within
/// it.
const LEASE: Duration = Duration::from_secs(20);

fn connect(sentinels: &Sentinels) -> RedisMutex {
    let builder = RedisMutex::builder(sentinels.url()).expiry(LEASE).longest_lease(LEASE);
    builder.block_time(LEASE + PATIENCE).connect().unwrap()
}

/// The primary dies after grants of which its replica has not heard.
fn dies_with_the_last_grants<'a>(sentinels: &'a Sentinels, grant: &mut dyn FnMut()) -> &'a Server {
    let (old, replica) = (sentinels.primary(), sentinels.replicas()[0]);
    replica.wait_until_linked(old);
    replica.fall_behind();
    grant();
    old.kill9();
    sentinels.replacement_of(old)
}

#[test]
fn forgotten_holders_are_alone_until_they_release() {
    let sentinels = Sentinels::start();
    let setup = Setup {
        mutex: connect(&sentinels),
        other: connect(&sentinels),
        lease: LEASE,
        keys: ["before", "held", "orphan", "free"].map(str::to_owned),
    };
    living_keep_their_locks(&setup, |grant| dies_with_the_last_grants(&sentinels, grant));
}

#[test]
fn holder_who_was_forgotten_releases_in_peace() {
    let sentinels = Sentinels::start();
    let mutex = crate::connect(sentinels.url());
    mutex.acquire("before").unwrap().release().unwrap();
    let mut held = None;
    dies_with_the_last_grants(&sentinels, &mut || {
        held = Some((mutex.acquire("one").unwrap(), mutex.acquire("two").unwrap()));
    });
    let (one, mut two) = held.unwrap();
    one.release().unwrap();
    two.extend(LONG_LEASE).unwrap();
    two.release().unwrap();
}

/// Nobody is left who remembers, but the holders.
#[test]
fn restart_without_data_takes_no_lock_away() {
    let sentinels = Sentinels::start();
    let (mutex, other) = (crate::connect(sentinels.url()), crate::connect(sentinels.url()));
    other.acquire("before").unwrap().release().unwrap();
    let held: Vec<_> = (0..20).map(|n| mutex.acquire(format!("held:{n}")).unwrap()).collect();
    sentinels.primary().restart_empty();
    for guard in &held {
        let key = guard.key().to_string();
        let tried = other.try_acquire(&key);
        assert!(matches!(tried, Ok(None) | Err(Error::Unavailable { .. })), "{key}: {tried:?}");
    }
    let is_back = |key: &str| sentinels.primary().admin().exists(key);
    for guard in held {
        eventually(|| is_back(&guard.key().to_string()));
        guard.release().unwrap();
    }
}

/// A replica that has restarted as a primary looks like a server that has always been alone. The
/// Sentinels may name it, and the old primary has granted locks since its start.
#[test]
fn uptime_of_the_new_primary_shortens_no_pause() {
    let (sentinels, new) = (Sentinels::start(), Server::start());
    let mutex = connect(&sentinels);
    std::thread::sleep(Duration::from_secs(4));
    let granted = Instant::now();
    mutex.acquire("key").unwrap().leak();
    sentinels.servers().iter().for_each(Server::kill9);
    for sentinel in sentinels.sentinels() {
        let (admin, port) = (sentinel.admin(), new.port().to_string());
        admin.cmd(&["SENTINEL", "REMOVE", Sentinels::SERVICE]);
        admin.cmd(&["SENTINEL", "MONITOR", Sentinels::SERVICE, "127.0.0.1", &port, "2"]);
    }
    let pauses = || mutex.try_acquire("key").unwrap_err().to_string().contains("paused for");
    eventually(pauses);
    let pause = mutex.inspect("key").unwrap().settles.unwrap() + granted.elapsed();
    assert!(pause >= LEASE, "it grants the lock {pause:?} after the old primary did");
}
