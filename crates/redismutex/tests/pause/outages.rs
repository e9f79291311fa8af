//! Who begins the pause at a server that has lost all its data: a holder that returns by itself.
//! A client that has only found the server down waits until it is old enough.

use redismutex::blocking::{Builder, RedisMutex};
use redismutex_testkit::{Cluster, ManualSentinel, Server, eventually};
use std::time::{Duration, Instant};

use crate::remote::remote;
use crate::{builder, connect};

/// The `longest_lease` of a client that waits for a young server.
const LEASE: Duration = Duration::from_secs(10);

/// Waits for an answer about the free lock `key`, and returns whether that is a pause.
fn is_paused(mutex: &RedisMutex, key: &str) -> bool {
    let mut is_paused = false;
    eventually(|| match mutex.try_acquire(key) {
        Ok(_) => true,
        Err(error) => {
            is_paused = error.retry_after().is_some();
            is_paused
        }
    });
    is_paused
}

fn remote_client(url: String) -> Builder {
    builder(remote(url)).expiry(LEASE).longest_lease(LEASE)
}

/// Checks that `key` is granted, but not within a lease after `restart`.
fn assert_waits(mutex: &RedisMutex, key: &str, restart: Instant) {
    drop(mutex.acquire(key).unwrap());
    assert!(restart.elapsed() > LEASE, "granted after {:?}", restart.elapsed());
}

fn url_of(seed: &Server) -> String {
    format!("redis+cluster://{}", seed.address())
}

/// No other client talks to `servers` until the holder has recorded its pause on each.
fn holder_returns(new_mutex: impl Fn() -> RedisMutex, keys: &[String], servers: &[&Server]) {
    let holder = new_mutex();
    keys.iter().for_each(|key| holder.acquire(key).unwrap().leak());
    servers.iter().for_each(|server| server.restart_empty());
    for server in servers {
        eventually(|| !server.admin().keys_matching("redismutex:*:era").is_empty());
    }
    assert!(keys.iter().all(|key| is_paused(&new_mutex(), key)));
}

#[test]
fn holder_of_a_lease_that_nothing_renews_returns_to_a_sentinels_primary() {
    let primary = Server::start();
    let sentinel = ManualSentinel::start(primary.address());
    holder_returns(|| connect(sentinel.url()), &["key".to_owned()], &[&primary]);
}

#[test]
fn holder_of_leases_that_nothing_renews_returns_to_each_of_their_nodes() {
    let cluster = Cluster::start();
    let nodes: Vec<_> = cluster.servers()[..2].iter().collect();
    let keys: Vec<_> = nodes.iter().map(|node| cluster.key_at(node)).collect();
    holder_returns(|| connect(cluster.url()), &keys, &nodes);
}

#[test]
fn holder_of_a_lease_that_nothing_renews_returns_to_each_voter() {
    let voters = [(); 3].map(|()| Server::start());
    let [first, second, third] = voters.each_ref().map(Server::url);
    let new_mutex = || builder(&first).node(&second).node(&third).connect().unwrap();
    // A holder asks for no more votes than it needs, so it may not know the third voter.
    voters[2].kill9();
    holder_returns(new_mutex, &["key".to_owned()], &[&voters[0], &voters[1]]);
}

#[test]
fn holder_repeats_its_check_without_the_script_while_the_server_lacks_replicas() {
    let primary = Server::builder().arg("min-replicas-to-write", "1").start();
    if primary.is_too_old("lets scripts write despite min-replicas-to-write") {
        return;
    }
    primary.admin().config_set("min-replicas-to-write", "0");
    let sentinel = ManualSentinel::start(primary.address());
    let holder = connect(sentinel.url());
    holder.acquire("key").unwrap().leak();
    primary.restart_empty();
    let admin = primary.admin();
    let calls = |command| admin.calls(command).unwrap_or(0);
    eventually(|| calls("eval") + calls("evalsha") >= 8);
    assert!(calls("evalsha") > calls("eval"), "the holder has sent {} scripts", calls("eval"));
    admin.config_set("min-replicas-to-write", "0");
    eventually(|| !admin.keys_matching("redismutex:*:era").is_empty());
    assert!(is_paused(&connect(sentinel.url()), "key"));
}

#[test]
fn client_waits_at_each_node_after_an_outage_of_a_whole_cluster() {
    let cluster = Cluster::start();
    let keys: Vec<_> = cluster.servers().iter().map(|node| cluster.key_at(node)).collect();
    let url = url_of(&cluster.servers()[0]);
    let new = remote_client(url.clone()).build().unwrap();
    let with_slot_map = remote_client(url).connect().unwrap();
    cluster.servers().iter().for_each(Server::kill9);
    for mutex in [&new, &with_slot_map] {
        assert!(mutex.try_acquire(&keys[0]).is_err());
    }
    let restart = Instant::now();
    cluster.servers().iter().for_each(Server::restart_empty);
    cluster.wait_until_sound();
    // Each comes first at a node that it has never contacted.
    std::thread::scope(|scope| {
        scope.spawn(|| assert_waits(&new, &keys[1], restart));
        assert_waits(&with_slot_map, &keys[2], restart);
    });
}

#[test]
fn client_waits_for_a_primary_that_returns_at_a_new_address() {
    let mut cluster = Cluster::start();
    let key = cluster.key_at(&cluster.servers()[1]);
    let mutex = remote_client(url_of(&cluster.servers()[0])).connect().unwrap();
    cluster.servers()[1].kill9();
    assert!(mutex.try_acquire(&key).is_err());
    let restart = Instant::now();
    cluster.restart_empty_elsewhere(1);
    assert_waits(&mutex, &key, restart);
}

#[test]
fn client_waits_for_a_sentinels_primary_that_returns_at_a_new_address() {
    let old = Server::start();
    let sentinel = ManualSentinel::start(old.address());
    old.kill9();
    let mutex = remote_client(sentinel.url()).build().unwrap();
    assert!(mutex.try_acquire("key").is_err());
    let (restart, new) = (Instant::now(), Server::builder().young().start());
    sentinel.name(new.address());
    assert_waits(&mutex, "key", restart);
}
