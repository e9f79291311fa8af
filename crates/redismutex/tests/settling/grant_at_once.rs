//! A mutex with `after_failover=grant_at_once` skips the pause, and other mutexes keep theirs.

use crate::{SOON, eventually};
use redismutex::blocking::{Builder, RedisMutex};
use redismutex::{AfterFailover, Error};
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Cluster, Sentinels, Server};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

const EXPIRY: Duration = Duration::from_millis(1500);

/// `forget` makes the servers of both keys begin a pause of a minute.
fn skips_only_its_own_pause(builder: Builder, [key, other]: [&str; 2], forget: impl FnOnce()) {
    let careful = builder.clone().expiry(Duration::from_secs(60)).connect().unwrap();
    let builder = builder.after_failover(AfterFailover::GrantAtOnce).expiry(EXPIRY);
    let connect = || builder.clone().block_time(SOON * 2).connect().unwrap();
    let hasty = connect();
    for mutex in [&careful, &hasty] {
        mutex.acquire(key).unwrap().release().unwrap();
    }
    forget();
    let is_paused =
        |key| careful.try_acquire(key).is_err_and(|error| error.to_string().contains("paused for"));
    eventually("the pause begins", || is_paused(key));

    // The lock outlives its expiry, so it has been renewed.
    let guard = hasty.acquire(key).unwrap();
    assert!(connect().try_acquire(key).unwrap().is_none());
    thread::sleep(EXPIRY + EXPIRY / 4);
    assert!(guard.is_valid());
    guard.release().unwrap();
    assert!(is_paused(key) && is_paused(other));

    let is_held = AtomicBool::new(false);
    let contend = |mutex: RedisMutex| {
        for _ in 0..3 {
            let guard = mutex.acquire(key).unwrap();
            assert!(!is_held.swap(true, Ordering::SeqCst), "two holders");
            thread::sleep(Duration::from_millis(20));
            is_held.store(false, Ordering::SeqCst);
            guard.release().unwrap();
        }
    };
    thread::scope(|scope| {
        // A careful waiter is in the queue, and no release hands the lock to it.
        let waiter = scope.spawn(|| careful.clone().with_block_time(EXPIRY).acquire(key));
        for mutex in [hasty.clone(), connect(), connect()] {
            scope.spawn(|| contend(mutex));
        }
        let waited = waiter.join().unwrap();
        assert!(waited.is_err(), "{waited:?}");
    });
    assert!(is_paused(key) && is_paused(other));
}

#[test]
fn on_a_restarted_server() {
    let server = Server::start();
    let builder = RedisMutex::builder(server.url());
    skips_only_its_own_pause(builder, ["key", "other"], || server.restart_empty());
}

#[test]
fn under_sentinel() {
    let sentinels = Sentinels::start();
    skips_only_its_own_pause(RedisMutex::builder(sentinels.url()), ["key", "other"], || {
        let old = sentinels.primary();
        sentinels.replicas()[0].wait_until_linked(old);
        old.kill9();
        let _ = sentinels.replacement_of(old);
    });
}

#[test]
fn in_a_cluster() {
    let cluster = Cluster::builder().replicas(1).start();
    let old = &cluster.servers()[0];
    let (key, other) = (cluster.key_at(old), cluster.key_at(old));
    skips_only_its_own_pause(RedisMutex::builder(cluster.url()), [&key, &other], || {
        cluster.wait_until_linked(&cluster.shard(old), &key);
        old.kill9();
        cluster.failover(old, Failover::Takeover);
    });
}

#[test]
fn in_a_quorum() {
    let servers = [(); 3].map(|()| Server::start());
    let [a, b, c] = servers.each_ref().map(Server::url);
    let builder = RedisMutex::builder(a).node(b).node(c);
    let forget = || servers.iter().for_each(Server::restart_empty);
    skips_only_its_own_pause(builder, ["key", "other"], forget);
}

#[test]
fn url_is_checked() {
    let build = |query| RedisMutex::builder(format!("redis+sentinel://a/b?{query}")).build();
    assert!(build("after_failover=pause&acknowledged_by=1").is_ok());
    assert!(build("after_failover=grant_at_once").is_ok());
    for (query, remedy) in [
        ("after_failover=wait", "pause or grant_at_once"),
        ("after_failover=grant_at_once&acknowledged_by=1", "remove one of them"),
        ("after_restart=grant_at_once", "use after_failover=grant_at_once"),
    ] {
        let error = build(query).unwrap_err();
        assert!(matches!(error, Error::Config { .. }), "{error:?}");
        assert!(error.to_string().contains(remedy), "{error}");
    }
}
