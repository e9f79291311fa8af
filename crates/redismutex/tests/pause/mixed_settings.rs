//! Clients of one server that differ in `acknowledged_by`, each with keys of its own.

use crate::service::{assert_paused, pause_start, takes_a_free_lock, wait_out_the_pause};
use redismutex::blocking::RedisMutex;
use redismutex::unstable::pause::Primary;
use redismutex_testkit::cluster::Failover::Takeover;
use redismutex_testkit::{Cluster, ManualSentinel, PATIENCE, Server, eventually};
use std::time::Duration;

/// A promoted server whose pause an outsider has begun and waited out, while `replicas` stayed with
/// the old primary and could acknowledge its leases.
struct Failover {
    sentinel: ManualSentinel,
    new: Server,
    replicas: [Server; 2],
    outsider: RedisMutex,
    _old: Server,
}

impl Failover {
    fn with_outsider(query: &str) -> Self {
        Self::new(query, |_, outsider| drop(outsider.try_acquire("other")))
    }

    /// `begin` is repeated until the new primary has begun its pause.
    fn new(query: &str, begin: impl Fn(&Server, &RedisMutex)) -> Self {
        let old = Server::start();
        let [new, replicas @ ..] = [(); 3].map(|()| Server::replica_of(&old));
        new.promote();
        replicas[0].follow(&new);
        replicas[0].wait_until_linked(&new);
        let sentinel = ManualSentinel::start(new.address());
        let outsider = crate::connect(format!("{}{query}", sentinel.url()));
        eventually(|| {
            begin(&new, &outsider);
            new.admin().get("redismutex:{0}:era").is_some_and(|it| !it.ends_with(" 0"))
        });
        wait_out_the_pause(&new);
        Self { sentinel, new, replicas, outsider, _old: old }
    }

    fn strict(&self) -> RedisMutex {
        crate::connect(format!("{}&acknowledged_by=2", self.sentinel.url()))
    }

    fn last_replica_comes(&self) {
        self.replicas[1].follow(&self.new);
        self.replicas[1].wait_until_caught_up(&self.new);
    }
}

#[test]
fn pause_of_an_outsider_begins_again_when_the_last_replica_has_come() {
    for query in ["", "&after_failover=grant_at_once", "&acknowledged_by=1"] {
        let failover = Failover::with_outsider(query);
        failover.last_replica_comes();
        assert_paused(&failover.strict(), "key");
    }
}

#[test]
fn pause_that_a_plain_proof_has_begun_begins_again() {
    let failover = Failover::new("", |_, it| drop(Primary::all(it, None).unwrap()[0].prove()));
    failover.last_replica_comes();
    assert_paused(&failover.strict(), "key");
}

#[test]
fn pause_of_an_emptied_primary_begins_again() {
    let restart = std::sync::Once::new();
    let failover = Failover::new("", |new, outsider| {
        restart.call_once(|| new.restart_empty());
        drop(outsider.try_acquire("other"));
    });
    failover.last_replica_comes();
    assert_paused(&failover.strict(), "key");
}

#[test]
fn proof_brings_back_no_early_pause() {
    let failover = Failover::with_outsider("");
    let [next, last] = &failover.replicas;
    failover.sentinel.fail_over(&failover.new, next);
    last.follow(next);
    last.wait_until_caught_up(next);
    assert_paused(&failover.strict(), "key");
}

#[test]
fn pause_begins_again_without_client_list() {
    let failover = Failover::with_outsider("");
    failover.last_replica_comes();
    failover.new.admin().cmd(&["ACL", "SETUSER", "default", "-client"]);
    assert_paused(&failover.strict(), "key");
}

#[test]
fn pause_begins_again_under_the_documented_acl() {
    let failover = Failover::with_outsider("");
    failover.last_replica_comes();
    let mut page = include_str!("../../../../docs/operations/connecting.md").lines();
    let rules = page.find(|line| line.starts_with("ACL SETUSER ")).unwrap();
    failover.new.admin().cmd(&rules.split(' ').collect::<Vec<_>>());
    let url = failover.sentinel.url().replacen("://", "://app:PASSWORD@", 1);
    assert_paused(&crate::connect(format!("{url}&acknowledged_by=2")), "app:key");
}

#[test]
fn missing_replica_stops_no_outsider() {
    let failover = Failover::with_outsider("");
    assert!(failover.strict().try_acquire("key").is_err());
    takes_a_free_lock(&failover.outsider, "free");
}

#[test]
fn nightly_job_waits_for_no_replica_that_came_long_ago() {
    let failover = Failover::with_outsider("");
    failover.last_replica_comes();
    let lease = Duration::from_millis(500);
    let primary = Primary::all(&failover.outsider, None).unwrap().remove(0);
    assert!(primary.set_length(&primary.status().unwrap(), lease).unwrap());
    std::thread::sleep(Duration::from_secs(3));
    let primary = Primary::all(&failover.strict(), None).unwrap().remove(0);
    eventually(|| primary.prove().is_ok() && primary.status().unwrap().begun_with.is_none());
    assert!(!primary.status().unwrap().pauses());
}

#[test]
fn operator_sees_the_mix_also_after_a_new_length_has_moved_the_start() {
    let failover = Failover::with_outsider("");
    let primary = Primary::all(&failover.outsider, None).unwrap().remove(0);
    let (since, day) = (pause_start(&failover.new), Duration::from_secs(86_400));
    assert!(primary.set_length(&primary.status().unwrap(), day).unwrap());
    assert_ne!(pause_start(&failover.new), since);
    let status = Primary::all(&failover.strict(), None).unwrap()[0].status().unwrap();
    assert_eq!((status.begun_with, status.pauses()), (Some(0), false));
}

#[test]
fn replica_that_reconnects_causes_no_pause_where_all_agree() {
    let failover = Failover::with_outsider("&acknowledged_by=1");
    failover.new.admin().cmd(&["CLIENT", "KILL", "TYPE", "replica"]);
    failover.last_replica_comes();
    let url = format!("{}&acknowledged_by=1", failover.sentinel.url());
    takes_a_free_lock(&crate::connect(url), "key");
}

/// Another key in the cluster slot of `key`.
fn neighbour(key: &str) -> String {
    format!("{{{key}}}:other")
}

#[test]
fn slot_that_an_outsider_has_used_pauses_again_with_its_node() {
    let cluster = Cluster::builder().replicas(1).start();
    let old = &cluster.servers()[0];
    let key = cluster.key_at(old);
    old.kill9();
    let new = cluster.failover(old, Takeover);
    assert_paused(&crate::connect(cluster.url()), &neighbour(&key));
    wait_out_the_pause(new);
    takes_a_free_lock(&crate::connect(cluster.url()), &neighbour(&key));
    old.restart();
    old.wait_until_linked(new);
    assert_paused(&crate::connect(format!("{}&acknowledged_by=1", cluster.url())), &key);
}

#[test]
fn shorter_pause_of_an_outsider_does_not_decide_for_its_slot() {
    let cluster = Cluster::builder().replicas(1).start();
    let old = &cluster.servers()[0];
    let (key, lease) = (cluster.key_at(old), Duration::from_secs(3));
    old.kill9();
    let new = cluster.failover(old, Takeover);
    let outsider = crate::builder(cluster.url()).longest_lease(lease).connect().unwrap();
    drop(outsider.acquire(neighbour(&key)).unwrap());
    // With a longer `longest_lease` than the default, a client reads every slot's record anyway.
    let mutex = RedisMutex::builder(cluster.url()).reply_timeout(PATIENCE).connect().unwrap();
    assert_paused(&mutex, &cluster.key_at(new));
    assert_paused(&mutex, &key);
}
