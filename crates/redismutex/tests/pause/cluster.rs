//! Failovers of a shard that forget the last grants.

use crate::{Setup, living_keep_their_locks};
use redismutex::Error;
use redismutex::blocking::RedisMutex;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Cluster, PATIENCE, eventually};
use std::time::{Duration, Instant};

const LEASE: Duration = Duration::from_secs(15);

fn connect(cluster: &Cluster) -> RedisMutex {
    let builder = RedisMutex::builder(cluster.url()).expiry(LEASE).longest_lease(LEASE);
    builder.block_time(LEASE + PATIENCE).connect().unwrap()
}

/// Each lock is in a slot of its own, which nobody had used before.
#[test]
fn shard_that_forgot_holders_grants_no_free_lock() {
    let cluster = Cluster::builder().replicas(1).start();
    let [old, sound, ..] = cluster.servers() else { panic!("three primaries") };
    let setup = Setup {
        mutex: connect(&cluster),
        other: connect(&cluster),
        lease: LEASE,
        keys: std::array::from_fn(|_| cluster.key_at(old)),
    };
    living_keep_their_locks(&setup, |grant| {
        cluster.fall_behind(old);
        grant();
        old.kill9();
        let new = cluster.failover(old, Failover::Takeover);
        let begun = Instant::now();
        setup.other.acquire(cluster.key_at(sound)).unwrap().release().unwrap();
        assert!(begun.elapsed() < LEASE * 2 / 3, "the other shards have forgotten nothing");
        new
    });
}

/// Nobody has ever asked this server for its history, but for the first acquisition of all.
#[test]
fn server_of_a_cluster_that_restarts_without_data_gets_its_locks_back() {
    let cluster = Cluster::start();
    let server = &cluster.servers()[0];
    let key = cluster.key_at(server);
    let guard = crate::connect(cluster.url()).acquire(&key).unwrap();
    server.restart_empty();
    let admin = server.admin();
    // At first it says that the cluster is down.
    let is_back = || admin.cmd(&["GET", &key]).text().as_deref() == Some(guard.value());
    eventually(is_back);
    let tried = crate::connect(cluster.url()).try_acquire(cluster.key_at(server));
    assert!(
        matches!(tried, Err(Error::Unavailable { .. })),
        "it may have forgotten more: {tried:?}"
    );
    assert!(guard.is_valid());
    guard.release().unwrap();
}

/// It has not asked for the slots, so it does not know which one speaks for the server.
#[test]
fn client_that_never_asked_for_the_slots_waits_too() {
    let cluster = Cluster::builder().replicas(1).start();
    let old = &cluster.servers()[0];
    let mutex = crate::connect(cluster.url());
    mutex.acquire(cluster.key_at(old)).unwrap().release().unwrap();
    cluster.fall_behind(old);
    let key = cluster.key_at(old);
    mutex.acquire(&key).unwrap().leak();
    old.kill9();
    let new = cluster.failover(old, Failover::Takeover);
    // The first request to the new primary starts its pause.
    eventually(|| {
        let tried = mutex.try_acquire(cluster.key_at(new));
        tried.is_err_and(|error| error.to_string().contains("paused for"))
    });
    let url = format!("redis+cluster://127.0.0.1:{}", new.port());
    let late = crate::builder(url).build().unwrap();
    let tried = late.try_acquire(&key);
    assert!(matches!(tried, Err(Error::Unavailable { .. })), "two holders: {tried:?}");
}

#[test]
fn idle_slot_takes_four_round_trips_and_no_script_text() {
    let cluster = Cluster::start();
    let (mutex, node) = (crate::connect(cluster.url()), &cluster.servers()[0]);
    let admin = node.admin();
    // A busy machine can split a write, so the least of several counts is the one to judge.
    let cost = || {
        let key = cluster.key_at(node);
        std::thread::sleep(Duration::from_millis(150));
        admin.cmd(&["CONFIG", "RESETSTAT"]);
        mutex.acquire(key).unwrap().release().unwrap();
        let reads: u64 = admin.info("stats", "total_reads_processed").unwrap().parse().unwrap();
        // One read is that of INFO.
        (reads - 1, admin.calls("eval").unwrap_or(0))
    };
    for _ in 0..2 {
        let cold = (0..10).map(|_| cost()).filter(|(reads, _)| *reads > 2);
        assert_eq!(cold.min(), Some((4, 0)));
        admin.cmd(&["SCRIPT", "FLUSH"]);
    }
    admin.cmd(&["ACL", "SETUSER", "default", "-evalsha"]);
    assert!((0..3).map(|_| cost().1).all(|evals| evals > 0));
}
