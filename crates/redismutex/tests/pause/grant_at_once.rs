//! A mutex with `after_failover=grant_at_once` skips the pause, and other mutexes keep theirs.

use redismutex::blocking::{Builder, RedisMutex};
use redismutex::{AfterFailover, Error};
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{
    Cluster, LONG_LEASE, RENEWED_LEASE, Sentinels, Server, eventually, next_renewal,
};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// `forget` makes the servers of both keys begin a pause that outlasts the test.
fn skips_only_its_own_pause(builder: Builder, [key, other]: [&str; 2], forget: impl FnOnce()) {
    let careful = builder.clone().connect().unwrap();
    let builder = builder.after_failover(AfterFailover::GrantAtOnce).expiry(RENEWED_LEASE);
    let connect = || builder.clone().connect().unwrap();
    let hasty = connect();
    for mutex in [&careful, &hasty] {
        mutex.acquire(key).unwrap().release().unwrap();
    }
    forget();
    let is_paused =
        |key| careful.try_acquire(key).is_err_and(|error| error.to_string().contains("paused for"));
    eventually(|| is_paused(key));

    let guard = hasty.acquire(key).unwrap();
    assert!(connect().try_acquire(key).unwrap().is_none());
    eventually(next_renewal(|| guard.remaining()));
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
        let waiter = scope
            .spawn(|| careful.clone().with_block_time(Duration::from_millis(1500)).acquire(key));
        for mutex in [hasty.clone(), connect(), connect()] {
            scope.spawn(|| contend(mutex));
        }
        let waited = waiter.join().unwrap();
        assert!(waited.is_err(), "{waited:?}");
    });
    assert!(is_paused(key) && is_paused(other));
}

/// `forget` makes the server of `key` begin a pause that outlasts the test.
fn grants_every_share(builder: Builder, key: &str, forget: impl FnOnce()) {
    let careful = builder.clone().connect().unwrap().with_limit(3);
    let writer = builder.after_failover(AfterFailover::GrantAtOnce).expiry(LONG_LEASE);
    let writer = writer.connect().unwrap();
    let semaphore = writer.clone().with_limit(3);
    let reader = writer.clone().shared();
    for mutex in [&careful, &writer] {
        mutex.acquire(key).unwrap().release().unwrap();
    }
    forget();
    let is_paused =
        || careful.try_acquire(key).is_err_and(|error| error.to_string().contains("paused for"));
    eventually(is_paused);
    let is_busy = |mutex: &RedisMutex| mutex.try_acquire(key).unwrap().is_none();

    let exclusive = writer.acquire(key).unwrap();
    assert!(is_busy(&semaphore) && is_busy(&reader));
    exclusive.release().unwrap();

    let take = |mutex: &RedisMutex| mutex.try_acquire(key).unwrap().expect("the share fits");
    let [first, second, third] = [(); 3].map(|()| take(&semaphore));
    assert!(first.fence() < second.fence() && second.fence() < third.fence());
    assert!(is_busy(&semaphore) && is_busy(&writer));
    let adopted = semaphore.adopt(key, third.value()).unwrap();
    assert!(is_busy(&semaphore));
    let waited = thread::scope(|scope| {
        let waiter = scope.spawn(|| semaphore.acquire(key));
        first.release().unwrap();
        waiter.join().unwrap().unwrap()
    });
    for guard in [second, adopted, waited] {
        guard.release().unwrap();
    }

    let readers = [(); 4].map(|()| take(&reader));
    assert!(is_busy(&writer));
    for guard in readers {
        guard.release().unwrap();
    }
    assert!(!is_busy(&writer) && is_paused());
}

#[test]
fn shares_on_a_restarted_server() {
    let server = Server::start();
    grants_every_share(crate::builder(server.url()), "key", || server.restart_empty());
}

#[test]
fn shares_in_a_cluster() {
    let cluster = Cluster::builder().replicas(1).start();
    let old = &cluster.servers()[0];
    let key = cluster.key_at(old);
    grants_every_share(crate::builder(cluster.url()), &key, || {
        cluster.wait_until_linked(&cluster.shard(old), &key);
        old.kill9();
        cluster.failover(old, Failover::Takeover);
    });
}

#[test]
fn on_a_restarted_server() {
    let server = Server::start();
    let builder = crate::builder(server.url());
    skips_only_its_own_pause(builder, ["key", "other"], || server.restart_empty());
}

#[test]
fn under_sentinel() {
    let sentinels = Sentinels::start();
    skips_only_its_own_pause(crate::builder(sentinels.url()), ["key", "other"], || {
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
    skips_only_its_own_pause(crate::builder(cluster.url()), [&key, &other], || {
        cluster.wait_until_linked(&cluster.shard(old), &key);
        old.kill9();
        cluster.failover(old, Failover::Takeover);
    });
}

#[test]
fn in_a_quorum() {
    let servers = [(); 3].map(|()| Server::start());
    let [a, b, c] = servers.each_ref().map(Server::url);
    let builder = crate::builder(a).node(b).node(c);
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
