//! Clients of one server that differ in `acknowledged_by`, each with keys of its own.

use crate::service::{age_records, assert_paused, pause_start, takes_a_free_lock};
use redismutex::blocking::RedisMutex;
use redismutex::unstable::pause::Primary;
use redismutex_testkit::{ManualSentinel, Server, eventually};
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
        let old = Server::start();
        let [new, replicas @ ..] = [(); 3].map(|()| Server::replica_of(&old));
        new.promote();
        replicas[0].follow(&new);
        replicas[0].wait_until_linked(&new);
        let sentinel = ManualSentinel::start(new.address());
        let outsider = crate::connect(format!("{}{query}", sentinel.url()));
        eventually(|| {
            drop(outsider.try_acquire("other"));
            new.admin().get("redismutex:{0}:era").is_some_and(|it| it.ends_with(" 1"))
        });
        let (admin, since) = (new.admin(), pause_start(&new));
        age_records(&new);
        let lineage = admin.get("redismutex:{0}:lineage").unwrap();
        admin.cmd(&["SET", "redismutex:{0}:lineage", &lineage.replace(&since, &pause_start(&new))]);
        Self { sentinel, new, replicas, outsider, _old: old }
    }

    fn strict(&self) -> RedisMutex {
        crate::connect(format!("{}?acknowledged_by=2", self.sentinel.url()))
    }

    fn last_replica_comes(&self) {
        self.replicas[1].follow(&self.new);
        self.replicas[1].wait_until_caught_up(&self.new);
    }
}

#[test]
fn pause_of_an_outsider_begins_again_when_the_last_replica_has_come() {
    for query in ["", "?after_failover=grant_at_once", "?acknowledged_by=1"] {
        let failover = Failover::with_outsider(query);
        failover.last_replica_comes();
        assert_paused(&failover.strict(), "key");
    }
}

#[test]
fn pause_begins_again_without_client_list() {
    let failover = Failover::with_outsider("");
    failover.last_replica_comes();
    failover.new.admin().cmd(&["ACL", "SETUSER", "default", "-client"]);
    assert_paused(&failover.strict(), "key");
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
