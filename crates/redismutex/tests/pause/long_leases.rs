//! A lease that is longer than `longest_lease` keeps its time and harms no other lock.

use crate::TryUntilAnswered;
use redismutex::blocking::RedisMutex;
use redismutex::{Error, Loss};
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{
    Cluster, LONG_LEASE, PATIENCE, RENEWED_LEASE, Sentinels, Server, eventually, next_renewal,
};
use std::thread;
use std::time::Duration;

const LONG: Duration = Duration::from_secs(600);
const LONGEST: Duration = RENEWED_LEASE;

/// The pause that `mutex` meets at `key`.
fn pause(mutex: &RedisMutex, key: &str) -> Duration {
    let is_paused = |error: Error| error.to_string().contains("paused for");
    eventually(|| mutex.try_acquire(key).is_err_and(is_paused));
    mutex.inspect(key).unwrap().settles.unwrap()
}

/// The former primary hangs, so the holder gets neither a reply nor a closed connection.
#[test]
fn forgotten_long_lease_is_invalid_before_the_cluster_grants_it_again() {
    let cluster = Cluster::builder().replicas(1).start();
    let old = &cluster.servers()[0];
    let builder =
        RedisMutex::builder(cluster.bare_url()).longest_lease(LONGEST).block_time(PATIENCE);
    let batch = builder.clone().expiry(LONG).renew(false).connect().unwrap();
    batch.acquire(cluster.key_at(old)).unwrap().release().unwrap();
    let key = cluster.key_at(old);
    cluster.fall_behind(old);
    let guard = batch.acquire(&key).unwrap();
    let _hangs = old.pause();
    let new = cluster.failover(old, Failover::Takeover);
    let url = format!("redis+cluster://{}", new.address());
    let web = RedisMutex::builder(url).longest_lease(LONGEST).connect().unwrap();
    // Either the holder restores its lock in time, or it has given up when the pause ends.
    let mut rival = None;
    eventually(|| {
        rival = web.try_until_answered(&key).ok().flatten();
        rival.is_some() || new.admin().get(&key).as_deref() == Some(guard.value())
    });
    assert!(rival.is_none() || !guard.is_valid(), "two holders");
}

#[test]
fn long_expiry_does_not_lengthen_the_pause() {
    let sentinels = Sentinels::start();
    let batch = RedisMutex::builder(sentinels.url()).expiry(LONG).connect().unwrap();
    let mut guard = batch.acquire("batch").unwrap();
    guard.extend(LONG * 2).unwrap();
    guard.release().unwrap();
    let (old, replica) = (sentinels.primary(), sentinels.replicas()[0]);
    replica.wait_until_linked(old);
    old.kill9();
    let _ = sentinels.replacement_of(old);
    let left = pause(&RedisMutex::connect(sentinels.url()).unwrap(), "free");
    assert!(left < Duration::from_secs(61), "{left:?}");
}

#[test]
fn long_lease_is_confirmed_but_not_lengthened_without_renewal() {
    let servers = [(); 3].map(|()| Server::start());
    let builder = RedisMutex::builder(servers[0].url()).expiry(LONG).longest_lease(LONGEST);
    let alone = builder.block_time(PATIENCE).renew(false);
    let quorum = alone.clone().node(servers[1].url()).node(servers[2].url());
    let guards = [(alone, "alone"), (quorum, "quorum")]
        .map(|(builder, key)| builder.connect().unwrap().acquire(key).unwrap());
    let confirmations = guards.each_ref().map(|it| next_renewal(|| it.lease().valid_for()));
    let waited = LONGEST / 3;
    thread::sleep(waited);
    confirmations.into_iter().for_each(eventually);
    // Any two servers grant the quorum's lock: the third may not have been connected yet.
    for (guard, needed) in guards.into_iter().zip([1, 2]) {
        assert!(guard.is_valid() && guard.lease().valid_for() < LONGEST);
        assert!((LONG / 2..LONG - waited).contains(&guard.remaining()), "{guard:?}");
        let left = servers.each_ref().map(|it| it.admin().pttl(&guard.key().to_string()));
        let kept = left.iter().filter(|left| (500_000..599_000).contains(*left)).count();
        assert!(kept >= needed, "{left:?}");
        guard.release().unwrap();
    }
}

#[test]
fn long_lease_is_lost_when_the_server_stops_answering() {
    let server = Server::start();
    let builder = RedisMutex::builder(server.bare_url()).expiry(LONG).longest_lease(LONGEST);
    let guard = builder.renew(false).connect().unwrap().acquire("key").unwrap();
    let _hangs = server.pause();
    assert!(guard.lease().lost_within(PATIENCE));
    assert_eq!(guard.remaining(), Duration::ZERO);
    assert!(matches!(guard.lease().loss(), Some(Loss::Expired { .. })));
}

#[test]
fn lock_that_is_handed_to_a_waiter_counts_only_for_the_longest_lease() {
    let server = Server::start();
    let builder = RedisMutex::builder(server.url()).expiry(LONG).longest_lease(LONG_LEASE);
    let mutex = builder.block_time(PATIENCE).connect().unwrap();
    let first = mutex.acquire("key").unwrap();
    let second = thread::scope(|scope| {
        let waiter = scope.spawn(|| mutex.acquire("key").unwrap());
        eventually(|| !server.admin().keys_matching("*queue*").is_empty());
        first.release().unwrap();
        waiter.join().unwrap()
    });
    assert!(second.remaining() > LONG / 2 && second.lease().valid_for() < LONG_LEASE);
    let adopted = mutex.adopt("key", second.value()).unwrap();
    assert!(adopted.remaining() > LONG / 2 && adopted.lease().valid_for() < LONG_LEASE);
}

#[test]
fn restore_puts_back_the_whole_rest_of_a_long_lease() {
    let server = Server::start();
    let builder = RedisMutex::builder(server.url()).expiry(LONG).renew(false);
    let mutex = builder.longest_lease(LONG_LEASE).connect().unwrap();
    let guard = mutex.acquire("key").unwrap();
    server.restart_empty();
    eventually(|| server.admin().exists("key"));
    assert!(server.admin().pttl("key") > 500_000);
    assert!(pause(&mutex, "free") <= LONG_LEASE + Duration::from_millis(1));
    guard.release().unwrap();
}
