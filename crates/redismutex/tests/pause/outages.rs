//! Who begins the pause at a server that has lost all its data: a holder that returns by itself, or
//! a client that has found it down.

use redismutex::blocking::RedisMutex;
use redismutex_testkit::{Cluster, ManualSentinel, Server, eventually};

use crate::{builder, connect};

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
fn outage_of_a_whole_cluster_counts_for_each_node() {
    let cluster = Cluster::start();
    let keys: Vec<_> = cluster.servers().iter().map(|node| cluster.key_at(node)).collect();
    let url = url_of(&cluster.servers()[0]);
    let new = builder(&url).build().unwrap();
    let with_slot_map = connect(&url);
    cluster.servers().iter().for_each(Server::kill9);
    for mutex in [&new, &with_slot_map] {
        assert!(mutex.try_acquire(&keys[0]).is_err());
    }
    cluster.servers().iter().for_each(Server::restart_empty);
    cluster.wait_until_sound();
    // Each comes first at a node that it has never contacted.
    assert!(is_paused(&new, &keys[1]));
    assert!(is_paused(&with_slot_map, &keys[2]));
}

#[test]
fn outage_of_a_primary_counts_at_its_new_address() {
    let mut cluster = Cluster::start();
    let key = cluster.key_at(&cluster.servers()[1]);
    let mutex = connect(url_of(&cluster.servers()[0]));
    cluster.servers()[1].kill9();
    assert!(mutex.try_acquire(&key).is_err());
    cluster.restart_empty_elsewhere(1);
    assert!(is_paused(&mutex, &key));
}

#[test]
fn outage_counts_neither_for_an_older_node_nor_for_a_new_shard() {
    let mut cluster = Cluster::start();
    let [down, older, moved] = [1, 2, 2].map(|at| cluster.key_at(&cluster.servers()[at]));
    // The uptime may be a second short, and the client allows for another.
    let uptime = || cluster.servers()[2].admin().info("server", "uptime_in_seconds").unwrap();
    eventually(|| uptime().parse::<u64>().unwrap() > 2);
    let mutex = connect(url_of(&cluster.servers()[0]));
    cluster.servers()[1].kill9();
    assert!(mutex.try_acquire(&down).is_err());
    cluster.servers()[1].restart();
    cluster.wait_until_sound();

    cluster.add_shard();
    cluster.begin_move(cluster.slot(&moved), &cluster.servers()[3]).end();
    assert!(!is_paused(&mutex, &moved));
    assert!(!is_paused(&mutex, &older));
}

#[test]
fn outage_of_a_sentinels_primary_counts_at_its_new_address() {
    let old = Server::start();
    let sentinel = ManualSentinel::start(old.address());
    old.kill9();
    let mutex = builder(sentinel.url()).build().unwrap();
    assert!(mutex.try_acquire("key").is_err());
    let new = Server::start();
    sentinel.name(new.address());
    assert!(is_paused(&mutex, "key"));
}
