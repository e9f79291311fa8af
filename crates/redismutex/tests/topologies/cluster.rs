//! A cluster whose primaries fail over, stop and die.

use crate::stalls::time_without_stalls;
use crate::{Waiter, builder, connect, hand_on, ms, until_replicated};
use redismutex::Error;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{
    Cluster, LONG_LEASE, PATIENCE, Proxy, RENEWED_LEASE, Reply, Server, eventually, next_renewal,
};
use std::thread;
use std::time::Instant;

/// How often a server has sent somebody on.
fn redirects(server: &Server) -> u64 {
    let count = server.admin().info("errorstats", "errorstat_MOVED");
    count.map_or(0, |count| count.trim_start_matches("count=").parse().unwrap())
}

#[test]
fn lock_costs_no_redirect() {
    let cluster = Cluster::start();
    let mutex = connect(&format!("redis+cluster://{}", cluster.servers()[0].address()));
    // If an owner is slow to connect, as on a busy machine, the client asks another node by GET
    // whether the slot has moved. The answer is a MOVED, but no request of a lock is redirected.
    let slow = cluster.servers()[2].pause();
    thread::scope(|scope| {
        scope.spawn(|| {
            thread::sleep(ms(1000));
            drop(slow);
        });
        for number in 0..60 {
            mutex.acquire(format!("key:{number}")).unwrap().release().unwrap();
        }
    });
    for server in cluster.servers() {
        let stats = server.admin().info("commandstats", "cmdstat_get").unwrap_or_default();
        let rejected = stats.split(',').find_map(|it| it.strip_prefix("rejected_calls="));
        assert_eq!(redirects(server), rejected.map_or(0, |count| count.parse().unwrap()));
    }
}

/// The address of a whole cluster may lead to any node, and a primary that died comes back as a
/// replica.
#[test]
fn replica_shows_the_way_to_the_primaries() {
    let cluster = Cluster::builder().replicas(1).start();
    let replica = cluster.servers().last().unwrap();
    let url = replica.url().replacen("redis://", "redis+cluster://", 1);
    let mutex =
        builder(&[url]).expiry(RENEWED_LEASE).longest_lease(RENEWED_LEASE).connect().unwrap();
    let keys = [0, 1, 2].map(|shard| cluster.key_at(&cluster.servers()[shard]));
    let locks = || keys.iter().for_each(|key| mutex.acquire(key).unwrap().release().unwrap());
    locks();
    let old = cluster.owner_of_key(&keys[0]);
    old.kill9();
    let new = cluster.replacement_of(old, &keys[0]);
    old.restart();
    old.wait_until_linked(new);
    let begun = Instant::now();
    locks();
    // The new primary grants no free lock before.
    assert!(begun.elapsed() < PATIENCE / 2, "{:?}", begun.elapsed());
}

/// The server is asked for its own history and then for that of the slot. The first answer was too
/// old for the second question when it came, and no lease was ever renewed.
#[test]
fn lease_is_renewed_where_every_reply_takes_150_ms() {
    let cluster = Cluster::start();
    let server = &cluster.servers()[0];
    let proxy = Proxy::start(server.address());
    let (key, port) = (cluster.key_at(server), proxy.address().port().to_string());
    server.admin().config_set("cluster-announce-port", &port);
    let mutex = connect(&proxy.bare_url().replacen("redis://", "redis+cluster://", 1));
    let mutex = mutex.with_expiry(RENEWED_LEASE);
    proxy.delay_all(ms(75));
    let guard = mutex.acquire(key).unwrap();
    eventually(next_renewal(|| guard.remaining()));
    guard.release().unwrap();
}

/// Nobody reads the connections of a runtime that stands still.
#[test]
fn mutex_is_used_in_one_runtime_after_the_other() {
    let cluster = Cluster::start();
    let keys = [0, 1, 2].map(|shard| cluster.key_at(&cluster.servers()[shard]));
    let mutex = redismutex::RedisMutex::builder(cluster.url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .build()
        .unwrap();
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let runtimes: Vec<_> = (0..6).map(|_| runtime()).collect();
    let begun = Instant::now();
    for (runtime, key) in runtimes.iter().flat_map(|it| keys.iter().map(move |key| (it, key))) {
        runtime.block_on(async { mutex.acquire(key).await.unwrap().release().await.unwrap() });
    }
    // A reply that nobody reads costs each of the 15 later locks a timeout of a second or more.
    assert!(begun.elapsed() < ms(15_000), "{:?}", begun.elapsed());
}

/// They sleep for long, and the server that lost its data knows none of them.
#[test]
fn waiters_learn_that_their_shard_lost_its_data() {
    let cluster = Cluster::start();
    let holder = builder(&[cluster.url()]).expiry(RENEWED_LEASE).connect().unwrap();
    let guard = holder.acquire("key").unwrap();
    let waiters: Vec<_> = (1..=20)
        .map(|count| {
            let mutex = builder(&[cluster.url()]).expiry(RENEWED_LEASE).connect().unwrap();
            let waiter = thread::spawn(move || mutex.acquire("key").unwrap().release().unwrap());
            eventually(|| holder.inspect("key").unwrap().waiting == count);
            waiter
        })
        .collect();
    thread::sleep(ms(600));
    cluster.owner_of_key("key").admin().flush_all();
    let flushed = Instant::now();
    // The holder puts its lock back, and gives it on.
    guard.release().unwrap();
    waiters.into_iter().for_each(|waiter| waiter.join().unwrap());
    assert!(flushed.elapsed() < PATIENCE / 2, "{:?}", flushed.elapsed());
}

#[test]
fn slot_that_nobody_serves_is_waited_for() {
    let cluster = Cluster::start();
    let (mutex, slot) = (connect(&cluster.url()), cluster.slot("key").to_string());
    let owner = cluster.owner_of_key("key");
    mutex.acquire("key").unwrap().release().unwrap();
    for server in cluster.servers() {
        server.admin().cmd(&["CLUSTER", "DELSLOTS", &slot]);
    }
    let error = mutex.clone().with_block_time(ms(800)).acquire("key").unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
    assert!(error.to_string().contains("CLUSTERDOWN"), "{error}");
    let waiting = mutex.clone();
    let waiter = thread::spawn(move || waiting.acquire("key").unwrap().release());
    thread::sleep(ms(500));
    assert!(!waiter.is_finished());
    owner.admin().cmd(&["CLUSTER", "ADDSLOTS", &slot]);
    let served = Instant::now();
    waiter.join().unwrap().unwrap();
    assert!(served.elapsed() < PATIENCE / 2, "{:?}", served.elapsed());
}

#[test]
fn every_kind_of_failover_takes_guards_and_waiters_along() {
    let cluster = Cluster::builder().replicas(1).start();
    let (mutex, other) = (connect(&cluster.url()), connect(&cluster.url()));
    let kinds = [Failover::Planned, Failover::Force, Failover::Takeover];
    for (how, primary) in kinds.into_iter().zip(cluster.servers()) {
        let key = cluster.key_at(primary);
        let guard = mutex.acquire(&key).unwrap();
        let waiter = Waiter::of(&other, &key);
        until_replicated(cluster.shard(primary)[1], &format!("redismutex:{{{key}}}:queue"));
        let new = cluster.failover(primary, how);
        // The old one takes subscriptions as a replica, and would not count them.
        let listens = || match new.admin().cmd(&["PUBSUB", "SHARDCHANNELS", "redismutex:*"]) {
            // Redis 6.2 passes messages on to the old primary, and the waiter may stay there.
            Reply::Error(_) => true,
            channels => channels.parts().len() == 1,
        };
        eventually(listens);
        hand_on(guard, waiter);
        let guard = mutex.acquire(&key).unwrap();
        assert!(new.admin().exists(&key), "{how:?}");
        guard.release().unwrap();
    }
}

#[test]
fn stopped_shard_disturbs_no_lock_on_another() {
    let cluster = Cluster::builder().replicas(1).start();
    let [stopped, sound, ..] = cluster.servers() else { panic!("three primaries") };
    let mutex = crate::impatient(&[cluster.bare_url()]).expiry(LONG_LEASE / 2).connect().unwrap();
    let (there, here) = (cluster.key_at(stopped), cluster.key_at(sound));
    let moved = mutex.acquire(&there).unwrap();
    let stays = mutex.acquire(&here).unwrap();
    let replica = cluster.shard(stopped)[1];
    until_replicated(replica, &there);
    let paused = stopped.pause();
    cluster.allow_automatic_failover();
    let admin = replica.admin();
    admin.cmd(&["READONLY"]);
    let (begun, mut left) = (Instant::now(), admin.pttl(&there));
    // Until the lease has been renewed at the replica, which takes over.
    while admin.pttl(&there) <= left {
        left = admin.pttl(&there);
        let key = cluster.key_at(sound);
        let turn = time_without_stalls(sound, || mutex.acquire(&key).unwrap().release().unwrap());
        assert!(turn < ms(2000), "{turn:?}");
        assert!(moved.is_valid(), "lost after {:?}", begun.elapsed());
        thread::sleep(ms(20));
    }
    println!("the lease went on at the replica after {:?}", begun.elapsed());
    assert!(stays.is_valid());
    stays.release().unwrap();
    moved.release().unwrap();
    paused.resume();
    // No replica can take over: the locks of that shard are unavailable.
    cluster.kill_shard(cluster.owner_of_key(&there));
    let brief = mutex.clone().with_block_time(ms(1000));
    let begun = Instant::now();
    let error = brief.acquire(&there).unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
    assert!(begun.elapsed() < PATIENCE, "{:?}", begun.elapsed());
    mutex.acquire(&here).unwrap().release().unwrap();
}

/// A primary that stands still closes no connection, and sends no message.
#[test]
fn waiter_leaves_a_stopped_primary_long_before_the_lease_ends() {
    let cluster = Cluster::builder().replicas(1).start();
    let builder = crate::impatient(&[cluster.bare_url()]);
    let [holder, waiting] = [(); 2].map(|()| builder.clone().connect().unwrap());
    let guard = holder.acquire("key").unwrap();
    let waiter = Waiter::of(&waiting, "key");
    // It asks once more, and then sleeps.
    thread::sleep(ms(1000));
    let old = cluster.owner_of_key("key");
    let _paused = old.pause();
    let new = cluster.replacement_of(old, "key").admin();
    let has_asked = || new.info("commandstats", "cmdstat_zrank").is_some();
    let replaced = Instant::now();
    eventually(has_asked);
    assert!(replaced.elapsed() < PATIENCE / 2, "it slept for as long as a waiter can");
    eventually(|| holder.inspect("key").is_ok());
    hand_on(guard, waiter);
}

#[test]
fn first_host_of_the_url_may_stand_still() {
    let cluster = Cluster::start();
    let (stopped, other) = (Server::start(), &cluster.servers()[0]);
    let _paused = stopped.pause();
    let mutex = crate::connect_impatient(&format!(
        "redis+cluster://{},{}",
        stopped.address(),
        other.address()
    ));
    assert_eq!(mutex.servers().unwrap().len(), 3);
}

#[test]
fn first_try_of_a_mutex_that_is_not_connected_finds_a_host_that_answers() {
    let cluster = Cluster::start();
    let [stopped, dead, also_dead] = [(); 3].map(|()| Server::start());
    let _paused = stopped.pause();
    [&dead, &also_dead].into_iter().for_each(Server::kill9);
    let alive = &cluster.servers()[0];
    for hosts in [[&stopped, &dead, alive], [&dead, &also_dead, alive]] {
        let hosts = hosts.map(|server| server.address().to_string()).join(",");
        let mutex = crate::impatient(&[format!("redis+cluster://{hosts}")]).build().unwrap();
        mutex.try_acquire("key").unwrap().unwrap().release().unwrap();
    }
}

#[test]
fn dead_shard_hides_no_lock_on_another() {
    let cluster = Cluster::start();
    let mutex = connect(&cluster.url());
    let keys = [0, 1].map(|shard| cluster.key_at(&cluster.servers()[shard]));
    let _guard = mutex.acquire(&keys[1]).unwrap();
    cluster.servers()[0].kill9();
    for _ in 0..2 {
        let seen = mutex.inspect_all(&keys).unwrap();
        assert!(matches!(seen[0], Err(Error::Unavailable { .. })), "{seen:?}");
        assert!(seen[1].as_ref().unwrap().holder.is_some());
    }
}

#[test]
fn host_that_has_left_the_cluster_is_passed_over() {
    let cluster = Cluster::builder().replicas(1).start();
    let [member, .., left] = cluster.servers() else { panic!("six servers") };
    left.admin().cmd(&["CLUSTER", "RESET", "HARD"]);
    let url = format!("redis+cluster://{},{}", left.address(), member.address());
    assert_eq!(connect(&url).servers().unwrap().len(), 3);
    assert!(builder(&[url]).build().unwrap().try_acquire("key").unwrap().is_some());
}

#[test]
fn stopped_shard_hides_no_lock_on_another() {
    let cluster = Cluster::start();
    let mutex = crate::connect_impatient(&cluster.bare_url());
    let keys = [0, 1, 2].map(|shard| cluster.key_at(&cluster.servers()[shard]));
    let _guards = keys.each_ref().map(|key| mutex.acquire(key).unwrap());
    let _paused = cluster.servers()[1].pause();
    let seen = mutex.inspect_all(&keys).unwrap();
    assert!(matches!(seen[..], [Ok(_), Err(Error::Unavailable { .. }), Ok(_)]), "{seen:?}");
}
