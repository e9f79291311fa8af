//! Failovers that lose a grant keep their pause, even if they resemble a lossless one.

use crate::service::{Service, age_records, assert_paused, takes_a_free_lock};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Cluster, ManualSentinel, Server, eventually};

/// Checks that the replication ids and offsets are those of a lossless failover.
fn assert_looks_lossless(former: &Server, new: &Server) {
    for field in ["master_replid", "master_replid2", "second_repl_offset"] {
        let [former, new] = [former, new].map(|server| server.admin().info("replication", field));
        assert_eq!(former, new, "{field}");
    }
}

#[test]
fn lossy_failover_pauses_though_the_former_primary_follows() {
    let service = Service::start();
    let mutex = service.connect();
    service.lose_a_grant(&mutex, "lost");
    service.first.follow(&service.second);
    assert_paused(&mutex, "lost");
}

#[test]
fn primary_that_was_demoted_before_the_promotion_proves_nothing() {
    let old = Server::start();
    // While the relay is stopped, `new` lags and still reports a working link.
    let relay = Server::replica_of(&old);
    let new = Server::replica_of(&relay);
    let sentinel = ManualSentinel::start(old.address());
    let mutex = crate::connect_impatient(sentinel.url());
    takes_a_free_lock(&mutex, "lost");
    new.wait_until_caught_up(&old);
    let _stopped = relay.pause();
    mutex.acquire("lost").unwrap().leak();

    old.follow(&new);
    new.promote();
    eventually(|| old.history() == new.history());
    old.wait_until_linked(&new);
    sentinel.name(new.address());
    assert_looks_lossless(&old, &new);
    assert_paused(&mutex, "lost");
}

#[test]
fn client_that_knew_another_successor_accepts_no_proof() {
    // A ping to the replicas would be a write that the last primary lacks.
    let service = Service::of(&Server::builder().arg("repl-ping-replica-period", "3600"));
    let Service { sentinel, first, second } = &service;
    let last = Server::replica_of(first);
    let mutex = service.connect();
    takes_a_free_lock(&mutex, "lost");

    second.promote();
    sentinel.name(second.address());
    first.admin().kill_clients();
    assert_paused(&mutex, "lost");
    age_records(second);
    mutex.acquire("lost").unwrap().leak();
    second.kill9();

    last.wait_until_caught_up(first);
    last.promote();
    first.follow(&last);
    sentinel.name(last.address());
    assert_looks_lossless(first, &last);
    assert_paused(&mutex, "lost");
}

#[test]
fn slot_keeps_its_own_pause_after_a_proof() {
    let cluster = Cluster::builder().replicas(1).start();
    let [source, target, ..] = cluster.servers() else { panic!("three primaries") };
    let mutex = crate::connect(cluster.url());
    let [lost, free] = [source, target].map(|server| cluster.key_at(server));
    takes_a_free_lock(&mutex, &free);
    mutex.acquire(&lost).unwrap().leak();
    source.admin().flush_all();
    // For 100 ms a client relies on what it last read of a cluster node.
    std::thread::sleep(std::time::Duration::from_millis(200));
    assert_paused(&mutex, &lost);
    let migration = cluster.begin_move(cluster.slot(&lost), target);
    migration.move_keys();
    migration.end();
    assert_paused(&mutex, &lost);
    takes_a_free_lock(&mutex, &free);

    cluster.failover(target, Failover::Planned);
    takes_a_free_lock(&mutex, &free);
    assert_paused(&mutex, &lost);
}

/// Fails over and back, losing the grant of `lost`. The primary then has the `run_id` and the
/// records that it had at the start, as after its first replica has attached.
fn lossy_round_trip(service: &Service, mutex: &RedisMutex) {
    let Service { sentinel, first, second } = service;
    takes_a_free_lock(mutex, "lost");
    sentinel.fail_over(first, second);
    first.fall_behind();
    assert_paused(mutex, "lost");
    age_records(second);
    mutex.acquire("lost").unwrap().leak();
    second.kill9();
    first.promote();
    first.admin().cmd(&["CONFIG", "RESETSTAT"]);
    sentinel.name(first.address());
}

#[test]
fn primary_that_was_a_replica_in_between_pauses() {
    let service = Service::start();
    lossy_round_trip(&service, &service.connect());
    assert_paused(&service.connect(), "lost");
}

#[test]
fn primary_that_freed_its_backlog_pauses_for_a_client_that_knew_its_successor() {
    let service = Service::start();
    let mutex = service.connect();
    lossy_round_trip(&service, &mutex);
    let admin = service.first.admin();
    admin.config_set("repl-backlog-ttl", "1");
    eventually(|| admin.info("replication", "master_replid2") == Some("0".repeat(40)));
    assert_paused(&mutex, "lost");
}
