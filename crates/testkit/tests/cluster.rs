//! A cluster starts soon, fails over, and moves its slots.

mod common;

use std::time::{Duration, Instant};

use common::{ok, on_each_flavor};
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Cluster, Flavor, Reply, Server};

fn set(server: &Server, key: &str, value: &str) -> Reply {
    server.admin().cmd(&["SET", key, value])
}

fn refused_with(reply: &Reply, code: &str) -> bool {
    matches!(reply, Reply::Error(error) if error.starts_with(code))
}

#[test]
fn each_primary_takes_the_keys_of_its_slots() {
    on_each_flavor(|flavor| {
        let cluster = Cluster::builder().flavor(flavor).start();
        let primaries = cluster.servers();
        assert_eq!(primaries.len(), 3);
        for (at, primary) in primaries.iter().enumerate() {
            let key = cluster.key_at(primary);
            assert_eq!(cluster.owner_of_key(&key).port(), primary.port());
            assert_eq!(set(primary, &key, "v"), ok(), "{flavor}");
            assert!(refused_with(&set(&primaries[(at + 1) % 3], &key, "v"), "MOVED "));
        }
        let ends = [0, 5460, 5461, 16383].map(|slot| cluster.owner(slot).port());
        assert_eq!(ends, [0, 0, 1, 2].map(|at: usize| primaries[at].port()));
    });
}

#[test]
fn replica_takes_over_in_each_way() {
    on_each_flavor(|flavor| {
        let cluster = Cluster::builder().flavor(flavor).replicas(1).start();
        assert_eq!(cluster.servers().len(), 6);
        let ways = [Failover::Planned, Failover::Force, Failover::Takeover];
        for (old, how) in cluster.servers().iter().zip(ways) {
            let key = cluster.key_at(old);
            let admin = old.admin();
            assert_eq!(admin.cmd(&["SET", &key, "kept"]), ok());
            assert_eq!(admin.cmd(&["WAIT", "1", "30000"]), Reply::Int(1));
            assert_eq!(cluster.shard(old).len(), 2);
            let new = cluster.failover(old, how);
            assert_ne!(new.port(), old.port(), "{flavor} {how:?}");
            assert_eq!(cluster.owner_of_key(&key).port(), new.port());
            assert_eq!(new.admin().get(&key).as_deref(), Some("kept"));
            old.wait_until_linked(new);
        }
    });
}

#[test]
fn replica_of_a_dead_primary_can_be_forced() {
    let cluster = Cluster::builder().replicas(1).start();
    let old = &cluster.servers()[0];
    let key = cluster.key_at(old);
    old.kill9();
    let new = cluster.failover(old, Failover::Force);
    assert_eq!(set(new, &key, "v"), ok());
}

#[test]
fn dead_shard_does_not_stop_the_others() {
    let cluster = Cluster::builder().replicas(1).start();
    let [dead, alive, ..] = cluster.servers() else { panic!("six nodes") };
    let key = cluster.key_at(alive);
    cluster.kill_shard(dead);
    assert_eq!(cluster.servers().iter().filter(|server| server.is_awake()).count(), 4);
    let noticed = || {
        let info = alive.admin().cmd(&["CLUSTER", "INFO"]).text().unwrap();
        assert!(info.contains("cluster_state:ok"), "{info}");
        !info.contains("cluster_slots_fail:0")
    };
    let deadline = Instant::now() + Duration::from_secs(60);
    while !noticed() {
        assert!(Instant::now() < deadline, "nobody noticed that a shard is dead");
        assert_eq!(set(alive, &key, "v"), ok());
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(set(alive, &key, "v"), ok());
}

#[test]
fn slot_moves_key_by_key_and_is_seen_on_its_way() {
    on_each_flavor(|flavor| {
        let cluster = Cluster::builder().flavor(flavor).start();
        let [from, to, _] = cluster.servers() else { panic!("three nodes") };
        let tag = cluster.key_at(from);
        let [one, other, missing] = [1, 2, 3].map(|number| format!("{number}{{{tag}}}"));
        assert_eq!([set(from, &one, "1"), set(from, &other, "2")], [ok(), ok()]);
        let moving = cluster.begin_move(cluster.slot(&tag), to);
        let admin = from.admin();
        assert!(refused_with(&admin.cmd(&["GET", &missing]), "ASK "), "{flavor}");
        // Redis 6.2 sends even those away who ask for a key that is here.
        let code = if flavor == Flavor::Redis62 { "ASK " } else { "TRYAGAIN " };
        let half = admin.cmd(&["MGET", &one, &missing]);
        assert!(refused_with(&half, code), "{flavor}: {half:?}");
        assert!(moving.move_key(&one));
        assert!(!moving.move_key(&missing));
        assert!(refused_with(&admin.cmd(&["GET", &one]), "ASK "));
        assert_eq!(admin.get(&other).as_deref(), Some("2"));
        let asking = to.admin();
        assert_eq!(asking.cmd(&["ASKING"]), ok());
        assert_eq!(asking.get(&one).as_deref(), Some("1"));
        moving.end();
        assert_eq!(cluster.owner_of_key(&tag).port(), to.port());
        assert_eq!(asking.get(&other).as_deref(), Some("2"));
        assert!(refused_with(&admin.cmd(&["GET", &one]), "MOVED "));
    });
}

#[test]
fn slot_moves_at_once_where_the_server_can() {
    let newest = Flavor::Valkey91.find_or_say("slot_moves_at_once").map(|_| Flavor::Valkey91);
    for flavor in newest.into_iter().chain(Flavor::Valkey90.find().map(|_| Flavor::Valkey90)) {
        let cluster = Cluster::builder().flavor(flavor).start();
        let [from, to, _] = cluster.servers() else { panic!("three nodes") };
        let key = cluster.key_at(from);
        assert_eq!(set(from, &key, "v"), ok());
        cluster.move_at_once(cluster.slot(&key), to);
        assert_eq!(to.admin().get(&key).as_deref(), Some("v"), "{flavor}");
    }
}
