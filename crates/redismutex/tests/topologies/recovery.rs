//! Once a fault has healed, an old mutex works as a new one does. A proxy plays a host name.
//!
//! `cargo xtask slow recovery` crosses many more events with every interface.

use crate::{builder, connect, connect_impatient};
use redismutex::Error;
use redismutex::blocking::RedisMutex;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Cluster, PATIENCE, Proxy, Server, eventually};
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

fn cluster_url(hosts: impl IntoIterator<Item = SocketAddr>) -> String {
    let hosts: Vec<_> = hosts.into_iter().map(|host| host.to_string()).collect();
    format!("redis+cluster://{}", hosts.join(","))
}

fn lock(mutex: &RedisMutex, key: &str) -> Result<(), Error> {
    mutex.try_acquire(key)?.expect("the lock is free").release()
}

fn node_id(node: &Server) -> String {
    node.admin().cmd(&["CLUSTER", "MYID"]).text().unwrap()
}

#[test]
fn first_call_finds_a_cluster_whose_old_addresses_are_all_silent() {
    let mut cluster = Cluster::start();
    let name = Proxy::start(cluster.servers()[0].address());
    let mutex = connect(&cluster_url([name.address()]));
    lock(&mutex, "key").unwrap();
    let _mute_addresses = [0, 1, 2].map(|at| {
        cluster.servers()[at].kill9();
        let mute = TcpListener::bind(cluster.servers()[at].address()).unwrap();
        cluster.restart_empty_elsewhere(at);
        mute
    });
    name.turn_to(cluster.servers()[0].address());
    mutex.inspect("key").unwrap();
    let paused = lock(&mutex, "key").unwrap_err();
    assert!(paused.to_string().contains("pause"), "it has forgotten the history: {paused}");
}

/// `redis-cli --cluster del-node` resets the node, and leaves its connections open.
#[test]
fn first_call_leaves_a_former_primary_that_was_reset() {
    let cluster = Cluster::builder().replicas(1).start();
    let former = &cluster.servers()[0];
    let key = cluster.key_at(former);
    let url = format!("{}&after_failover=grant_at_once", cluster.url());
    let [used, unused] = [connect(&url), connect(&url)];
    lock(&used, &key).unwrap();
    cluster.failover(former, Failover::Takeover);
    eventually(|| !former.admin().cmd(&["CLUSTER", "RESET"]).is_error());
    for mutex in [used, unused] {
        lock(&mutex, &key).unwrap();
    }
}

#[test]
fn user_without_the_slot_map_follows_a_failover_of_the_only_host() {
    let cluster = Cluster::builder().replicas(1).start();
    let [host, other, ..] = cluster.servers() else { unreachable!() };
    for node in cluster.servers() {
        node.admin().acl_setuser("app", &["on", ">word", "~*", "&*", "+@all", "-cluster"]);
    }
    let mutex = connect(&format!("redis+cluster://app:word@{}", host.address()));
    let keys = [host, other, host, other].map(|node| cluster.key_at(node));
    keys[..2].iter().for_each(|key| lock(&mutex, key).unwrap());
    host.kill9();
    cluster.failover(host, Failover::Takeover);
    for key in keys {
        mutex.inspect(key).unwrap();
    }
}

#[test]
fn other_nodes_give_the_slot_map_when_the_only_host_is_dead() {
    let cluster = Cluster::start();
    let host = &cluster.servers()[0];
    let mutex = connect(&cluster_url([host.address()]));
    host.kill9();
    assert_eq!(mutex.servers().unwrap().len(), 3);
}

#[test]
fn login_that_has_worked_at_one_node_is_retried_at_another() {
    let cluster = Cluster::start();
    let [accepting, refusing, ..] = cluster.servers() else { unreachable!() };
    let rules = ["on", ">word", "~*", "&*", "+@all"];
    accepting.admin().acl_setuser("app", &rules);
    let url = format!("redis+cluster://app:word@{}", accepting.address());
    let key = cluster.key_at(refusing);
    assert!(matches!(lock(&connect(&url), &key), Err(Error::Denied { .. })), "a first call");

    let mutex = connect(&url);
    lock(&mutex, &cluster.key_at(accepting)).unwrap();
    let refused = lock(&mutex, &key).unwrap_err();
    assert!(matches!(refused, Error::Unavailable { .. }), "{refused:?}");
    assert!(refused.to_string().contains("WRONGPASS"), "{refused}");
    refusing.admin().acl_setuser("app", &rules);
    lock(&mutex, &key).unwrap();
}

#[test]
fn hosts_that_are_gone_do_not_veto_the_node_that_is_left() {
    let cluster = Cluster::start();
    let [left, gone @ ..] = cluster.servers() else { unreachable!() };
    let mutex = connect(&cluster.url());
    let keys: Vec<_> = cluster.servers().iter().map(|node| cluster.key_at(node)).collect();
    keys.iter().for_each(|key| lock(&mutex, key).unwrap());
    let ids: Vec<_> = gone.iter().map(node_id).collect();
    gone.iter().for_each(Server::kill9);
    for id in ids {
        left.admin().cmd(&["CLUSTER", "FORGET", &id]);
    }
    left.admin().kill_clients();
    eventually(|| mutex.inspect(&keys[0]).is_ok());
}

#[test]
fn foreign_node_at_the_only_host_that_was_used_is_refused() {
    let cluster = Cluster::start();
    let host = &cluster.servers()[0];
    let key = cluster.key_at(host);
    let mutex = connect(&cluster.url());
    mutex.inspect(&key).unwrap();
    host.admin().cmd(&["CLUSTER", "RESET", "HARD"]);
    host.admin().add_slots(0..16384);
    eventually(|| host.admin().cmd(&["CLUSTER", "INFO"]).text().unwrap().contains("state:ok"));
    host.admin().kill_clients();
    let refused = lock(&mutex, &key).unwrap_err();
    assert!(refused.to_string().contains("not in the same cluster"), "{refused}");
}

/// Holders renew at a primary that recovers, so a client that had left it could take their locks.
#[test]
fn primary_that_refuses_writes_is_not_left_for_the_server_at_its_name() {
    for (setting, remedy) in [("min-replicas-to-write", "stop it"), ("maxmemory", "maxmemory")] {
        let [old, new] = [Server::start(), Server::start()];
        if setting == "min-replicas-to-write"
            && old.is_too_old("lets scripts write despite min-replicas-to-write")
        {
            continue;
        }
        let name = Proxy::start(old.address());
        let mutex = builder(&[format!("{}&after_restart=grant_at_once", name.url())]);
        let mutex = mutex.block_time(Duration::from_secs(5)).connect().unwrap();
        name.turn_to(new.address());
        old.admin().config_set(setting, "1");
        let refused = mutex.acquire("key").unwrap_err();
        assert!(refused.to_string().contains(remedy), "{refused}");
        old.follow(&new);
        old.admin().config_set(setting, "0");
        eventually(|| lock(&mutex, "key").is_ok());
    }
}

#[test]
fn node_behind_a_plain_url_is_not_left_while_its_cluster_is_down() {
    let cluster = Cluster::start();
    let old = &cluster.servers()[0];
    let new = Server::start();
    let key = cluster.key_at(old);
    let name = Proxy::start(old.address());
    let mutex = builder(&[format!("{}&after_restart=grant_at_once", name.url())]);
    let mutex = mutex.block_time(Duration::from_secs(5)).connect().unwrap();
    name.turn_to(new.address());
    old.admin().cmd(&["CLUSTER", "DELSLOTS", &cluster.slot(&key).to_string()]);
    let refused = mutex.acquire(&key).unwrap_err();
    assert!(refused.to_string().contains("CLUSTERDOWN"), "{refused}");
}

#[test]
fn attempt_that_hangs_holds_up_no_request_to_a_refusing_server() {
    let [server, successor] = [Server::start(), Server::start()];
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    silent.set_nonblocking(true).unwrap();
    let name = Proxy::start(server.address());
    let mutex = builder(&[name.bare_url()]).reply_timeout(PATIENCE * 2).connect().unwrap();
    let raw = mutex.servers().unwrap().remove(0);
    name.turn_to(silent.local_addr().unwrap());
    server.follow(&successor);
    let began = std::time::Instant::now();
    let mut attempt = None;
    eventually(|| {
        assert!(raw.command(&["SET", "key", "value"]).is_err());
        attempt = silent.accept().ok();
        attempt.is_some()
    });
    server.admin().cmd(&["REPLICAOF", "NO", "ONE"]);
    raw.command(&["SET", "key", "value"]).unwrap();
    assert!(began.elapsed() < PATIENCE);
}

#[test]
fn raw_commands_leave_a_server_that_was_replaced() {
    for fate in ["demoted", "frozen"] {
        let [old, new] = [Server::start(), Server::start()];
        let name = Proxy::start(old.address());
        let server = connect_impatient(&name.bare_url()).servers().unwrap().remove(0);
        name.turn_to(new.address());
        old.follow(&new);
        let _paused = (fate == "frozen").then(|| old.pause());
        eventually(|| server.command(&["SET", "key", fate]).is_ok());
        assert!(new.admin().exists("key"), "{fate}");
    }
}

#[test]
fn voters_whose_names_have_led_to_one_server_are_looked_up_again() {
    let servers = [(); 3].map(|()| Server::start());
    let names = [0, 0, 2].map(|at| Proxy::start(servers[at].address()));
    let mutex = builder(&names.each_ref().map(Proxy::url)).build().unwrap();
    eventually(|| mutex.servers().is_err_and(|error| error.to_string().contains("same server")));
    names[1].turn_to(servers[1].address());
    eventually(|| mutex.servers().is_ok() && servers[1].admin().calls("hello") > Some(0));
}
