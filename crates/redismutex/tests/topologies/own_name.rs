//! A node redirects to the name by which the client knows it, because the slot's new owner has got
//! that name. A proxy plays the name.

use crate::{builder, ms};
use redismutex::blocking::RedisMutex;
use redismutex::unstable::pause::Primary;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Cluster, PATIENCE, Proxy, Server, eventually};
use std::thread;
use std::time::Instant;

struct Scene {
    mutex: RedisMutex,
    name: Proxy,
    cluster: Cluster,
    /// The lock whose slot moves.
    key: String,
}

impl Scene {
    fn start() -> Option<Self> {
        let cluster = Cluster::start();
        let former = &cluster.servers()[0];
        if former.is_too_old("shows its own announced port only after a restart") {
            return None;
        }
        let key = cluster.key_at(former);
        let name = Proxy::start(former.address());
        announce(former, &name);
        let url = format!("redis+cluster://{}?after_failover=grant_at_once", name.address());
        let mutex = builder(&[url]).connect().unwrap();
        Some(Self { mutex, name, cluster, key })
    }

    fn former(&self) -> &Server {
        &self.cluster.servers()[0]
    }

    fn successor(&self) -> &Server {
        &self.cluster.servers()[1]
    }

    /// Afterwards the successor announces the name, which still leads to the former owner.
    /// `Cluster::begin_move` would look for the nodes at their own ports.
    fn move_slot(&self) {
        let slot = self.cluster.slot(&self.key).to_string();
        let (from, to) = (self.former().admin(), self.successor().admin());
        let [from_id, to_id] = [&from, &to].map(|it| it.cmd(&["CLUSTER", "MYID"]).text().unwrap());
        announce(self.successor(), &self.name);
        // A node that has not heard of it would show the client a way around the name.
        let entry = format!(" {}@", self.name.address());
        for node in self.cluster.servers() {
            let admin = node.admin();
            let nodes = || admin.cmd(&["CLUSTER", "NODES"]).text().unwrap();
            eventually(|| nodes().matches(&entry).count() == 2);
        }
        to.cmd(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &from_id]);
        from.cmd(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &to_id]);
        let port = self.successor().port().to_string();
        for key in from.cmd(&["CLUSTER", "GETKEYSINSLOT", &slot, "100"]).parts() {
            from.cmd(&["MIGRATE", "127.0.0.1", &port, &key.text().unwrap(), "0", "30000"]);
        }
        for node in [to, from] {
            let reply = node.cmd(&["CLUSTER", "SETSLOT", &slot, "NODE", &to_id]);
            assert!(!reply.is_error(), "{reply:?}");
        }
    }

    fn move_name(&self) {
        self.name.turn_to(self.successor().address());
    }

    fn redirects(&self) -> u64 {
        let count = self.former().admin().info("errorstats", "errorstat_MOVED");
        count.map_or(0, |count| count.trim_start_matches("count=").parse().unwrap())
    }
}

fn announce(node: &Server, name: &Proxy) {
    node.admin().config_set("cluster-announce-port", &name.address().port().to_string());
}

/// A request that stays on its connection is redirected six times. Otherwise only it and the checks
/// in the background are, once each.
const FEW_REDIRECTS: u64 = 4;

#[test]
fn release_reconnects_at_once() {
    let Some(scene) = Scene::start() else { return };
    let guard = scene.mutex.acquire(&scene.key).unwrap();
    scene.move_slot();
    scene.move_name();
    guard.release().unwrap();
    assert!(!scene.successor().admin().exists(&scene.key));
    assert!(scene.redirects() <= FEW_REDIRECTS, "{}", scene.redirects());
}

#[test]
fn first_try_reconnects_at_once() {
    let Some(scene) = Scene::start() else { return };
    scene.move_slot();
    scene.move_name();
    scene.mutex.try_acquire(&scene.key).unwrap().unwrap().release().unwrap();
    assert!(scene.redirects() <= FEW_REDIRECTS, "{}", scene.redirects());
}

#[test]
fn subscription_reconnects_at_once() {
    let Some(scene) = Scene::start() else { return };
    scene.former().admin().cmd(&["SET", &scene.key, "another holder"]);
    let subscription = Rule::when(Matcher::command("SSUBSCRIBE")).first(1);
    let held = scene.name.rule(subscription.then(Action::HoldRequest));
    let (mutex, key) = (scene.mutex.clone(), scene.key.clone());
    let waiter = thread::spawn(move || mutex.acquire(key).unwrap().release().unwrap());
    assert!(held.wait_fired(PATIENCE));
    scene.move_slot();
    scene.move_name();
    scene.successor().admin().cmd(&["DEL", &scene.key]);
    scene.name.let_go();
    waiter.join().unwrap();
    assert!(scene.redirects() <= FEW_REDIRECTS, "{}", scene.redirects());
}

#[test]
fn late_name_costs_few_connections_and_no_advice_of_a_scheme() {
    let Some(scene) = Scene::start() else { return };
    let mutex = &scene.mutex;
    eventually(|| mutex.inspect(&scene.key).is_ok());
    scene.move_slot();
    let (before, begun) = (scene.name.connections(), Instant::now());
    eventually(|| {
        let error = mutex.inspect(&scene.key).unwrap_err().to_string();
        assert!(!error.contains("redis+cluster://"), "{error}");
        error.contains("MOVED") && begun.elapsed() > ms(1500)
    });
    let opened = u128::from(scene.name.connections() - before);
    // Both connections, twice a second.
    assert!(opened <= 2 * (1 + begun.elapsed().as_millis() / 500), "{opened}");
    scene.move_name();
    eventually(|| mutex.inspect(&scene.key).is_ok());
}

#[test]
fn status_of_a_former_primary_gives_no_advice_of_a_scheme() {
    let cluster = Cluster::builder().replicas(1).start();
    let mutex = builder(&[cluster.url()]).connect().unwrap();
    let primaries = Primary::all(&mutex, None).unwrap();
    cluster.failover(cluster.owner(0), Failover::Takeover);
    eventually(|| {
        let errors: String =
            primaries.iter().filter_map(|it| it.status().err()).map(|it| it.to_string()).collect();
        assert!(!errors.contains("write redis+cluster://"), "{errors}");
        !errors.is_empty()
    });
}

#[test]
fn node_at_maxclients_keeps_serving_its_other_slots() {
    let Some(scene) = Scene::start() else { return };
    let mutex = &scene.mutex;
    let admin = scene.former().admin();
    let stays = |key: &String| {
        scene.cluster.slot(key) != scene.cluster.slot(&scene.key)
            && !admin.cmd(&["GET", key]).is_error()
    };
    let other_key = (0..100).map(|number| format!("other:{number}")).find(stays).unwrap();
    let guard = mutex.acquire(&other_key).unwrap();
    scene.move_slot();
    admin.config_set("maxclients", "1");
    eventually(|| {
        mutex.inspect(&scene.key).unwrap_err();
        admin.info("stats", "rejected_connections").unwrap().parse::<u64>().unwrap() >= 2
    });
    guard.release().unwrap();
    mutex.acquire(&other_key).unwrap().release().unwrap();
}

#[test]
fn raw_command_at_another_node_gets_no_advice_of_a_scheme() {
    let Some(scene) = Scene::start() else { return };
    let servers = scene.mutex.servers().unwrap();
    let error = servers.iter().find_map(|it| it.command(&["GET", &scene.key]).err());
    let error = error.unwrap().to_string();
    assert!(error.contains("MOVED") && !error.contains("redis+cluster://"), "{error}");
}
