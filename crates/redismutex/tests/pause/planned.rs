//! Changes of the primary that lose nothing cost no pause.

use redismutex_testkit::cluster::Failover;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Cluster, PATIENCE, Proxy, RENEWED_LEASE, Sentinels, Server, eventually};
use std::thread;
use std::time::{Duration, Instant};

use crate::service::{Service, age_records, assert_paused, pause_start, takes_a_free_lock};

#[test]
fn cluster_failover_and_back_pauses_no_free_lock() {
    let cluster = Cluster::builder().replicas(1).start();
    let mutex = crate::connect(cluster.url());
    let mut primary = &cluster.servers()[0];
    let [used, idle, held] = std::array::from_fn(|_| cluster.key_at(primary));
    takes_a_free_lock(&mutex, &idle);
    let guard = mutex.acquire(&held).unwrap();
    for _ in 0..2 {
        takes_a_free_lock(&mutex, &used);
        let former = primary;
        primary = cluster.failover(former, Failover::Planned);
        former.wait_until_linked(primary);
        takes_a_free_lock(&mutex, &used);
        assert!(mutex.try_acquire(&held).unwrap().is_none());
        cluster.wait_until_linked(&cluster.shard(primary), &used);
    }
    takes_a_free_lock(&crate::connect(cluster.url()), &idle);
    guard.release().unwrap();
}

#[test]
fn cluster_failover_is_proved_after_other_writes_have_overrun_the_backlog() {
    let cluster = Cluster::builder().replicas(1).arg("repl-backlog-size", "1mb").start();
    let mut primary = &cluster.servers()[0];
    if primary.is_too_old("does not count the bytes of replication, which this proof needs") {
        return;
    }
    let [key, data] = std::array::from_fn(|_| cluster.key_at(primary));
    takes_a_free_lock(&crate::connect(cluster.url()), &key);
    // The second former primary has been a replica, so its count does not begin at zero.
    for _ in 0..2 {
        let former = primary;
        primary = cluster.failover(former, Failover::Planned);
        cluster.wait_until_linked(&cluster.shard(primary), &key);
        for _ in 0..20 {
            assert!(!primary.admin().cmd(&["SET", &data, &"x".repeat(100_000)]).is_error());
        }
        former.wait_until_caught_up(primary);
        let offset = |field| former.admin().info("replication", field).unwrap().parse::<u64>();
        let start = offset("repl_backlog_first_byte_offset").unwrap();
        assert!(start > offset("second_repl_offset").unwrap());
        takes_a_free_lock(&crate::connect(cluster.url()), &key);
    }
}

#[test]
fn proof_frees_slots_that_were_used_before_a_replica_confirmed_the_new_primary() {
    let cluster = Cluster::builder().replicas(1).start();
    let former = &cluster.servers()[0];
    let keys: [_; 12] = std::array::from_fn(|_| cluster.key_at(former));
    let unacknowledged = crate::connect_impatient(cluster.url());
    keys.iter().step_by(2).for_each(|key| takes_a_free_lock(&unacknowledged, key));
    age_records(former);
    former.wait_until_linked(cluster.failover(former, Failover::Planned));
    let mutex = &crate::impatient(cluster.url()).acknowledged_by(1).connect().unwrap();
    let stopped = former.pause();
    thread::scope(|scope| {
        // An acquire that begins while another one is in WAIT goes straight to its own slot.
        for key in &keys {
            scope.spawn(move || takes_a_free_lock(mutex, key));
            thread::sleep(Duration::from_millis(30));
        }
        stopped.resume();
    });
}

#[test]
fn first_replica_pauses_no_free_lock() {
    let sentinels = Sentinels::builder().replicas(0).start();
    let mutex = crate::connect(sentinels.url());
    takes_a_free_lock(&mutex, "key");
    let before = sentinels.primary().history();
    let _replica = Server::replica_of(sentinels.primary());
    assert_ne!(sentinels.primary().history(), before);
    mutex.try_acquire("key").unwrap().unwrap().release().unwrap();
}

#[test]
fn failover_command_under_sentinel_keeps_holders_and_pauses_no_free_lock() {
    let service = Service::start();
    let (mutex, other) = (service.connect(), service.connect());
    let guard = mutex.acquire("held").unwrap();
    age_records(&service.first);
    service.sentinel.fail_over(&service.first, &service.second);
    takes_a_free_lock(&other, "free");
    assert!(other.try_acquire("held").unwrap().is_none());
    thread::scope(|scope| {
        let waiter = scope.spawn(|| takes_a_free_lock(&other, "held"));
        guard.release().unwrap();
        waiter.join().unwrap();
    });
}

#[test]
fn try_acquire_of_a_new_client_waits_for_the_proof() {
    let service = Service::start();
    takes_a_free_lock(&service.connect(), "key");
    service.sentinel.fail_over(&service.first, &service.second);
    let (mutex, begun) = (service.connect(), Instant::now());
    match mutex.try_acquire("key") {
        Ok(guard) => guard.unwrap().release().unwrap(),
        // The try waits for half a second, which a stall can outlast.
        Err(error) => assert!(begun.elapsed() >= Duration::from_millis(500), "{error}"),
    }
    takes_a_free_lock(&mutex, "key");
}

/// With `io-threads`, Redis 8.8 counts bytes of the replication stream before its offset has them.
#[test]
fn byte_count_that_runs_ahead_is_read_again() {
    let Service { sentinel, first, second } = &Service::start();
    let mutex = crate::connect(sentinel.url());
    takes_a_free_lock(&mutex, "key");
    let (proxy, admin) = (Proxy::start(first.address()), first.admin());
    admin.config_set("replica-announce-port", &proxy.address().port().to_string());
    admin.cmd(&["FAILOVER", "TO", "127.0.0.1", &second.port().to_string()]);
    eventually(|| second.is_primary() && first.history() == second.history());

    let count = "total_net_repl_input_bytes:";
    let ahead = admin.cmd(&["INFO"]).text().unwrap().replace(count, &format!("{count}1"));
    let is_status = Matcher::test(|words| words == [b"INFO"]);
    let bad_readings = proxy.rule(Rule::when(is_status).then(Action::Answer(ahead.leak())));
    sentinel.name(second.address());
    thread::scope(|scope| {
        scope.spawn(|| takes_a_free_lock(&mutex, "key"));
        // The Sentinel sends INFO too, but only the proof follows it with TIME.
        assert!(proxy.wait_for(&Matcher::command("TIME"), 1, PATIENCE));
        bad_readings.remove();
    });
}

#[test]
fn unfinished_pause_goes_on_after_a_proof() {
    let service = Service::start();
    let mutex = service.connect();
    service.lose_a_grant(&mutex, "lost");
    service.first.follow(&service.second);
    assert_paused(&mutex, "lost");
    let began = pause_start(&service.second);
    service.sentinel.fail_over(&service.second, &service.first);
    assert_paused(&mutex, "lost");
    eventually(|| pause_start(&service.first) == began);
    assert_paused(&mutex, "lost");
}

#[test]
fn proof_logs_in_at_the_former_primary() {
    let service = Service::of(&Server::builder().login("app", "secret"));
    let url = service.sentinel.url().replacen("://", "://app:secret@", 1);
    let mutex = crate::connect(url);
    takes_a_free_lock(&mutex, "key");
    service.sentinel.fail_over(&service.first, &service.second);
    takes_a_free_lock(&mutex, "key");
}

#[test]
fn user_without_the_lineage_key_keeps_the_queue_and_the_pause() {
    let rules = "app on >secret ~app:* ~redismutex:{app:* ~redismutex:{0}:era &* +@all";
    let service = Service::of(&Server::builder().arg("user", rules));
    let url = service.sentinel.url().replacen("://", "://app:secret@", 1);
    let mutex = crate::connect(url);
    let guard = mutex.acquire("app:1").unwrap();
    assert!(guard.fence().is_some());
    thread::scope(|scope| {
        scope.spawn(|| takes_a_free_lock(&mutex, "app:1"));
        eventually(|| mutex.inspect("app:1").unwrap().waiting == 1);
        guard.release().unwrap();
    });
    service.lose_a_grant(&mutex, "app:2");
    service.first.follow(&service.second);
    assert_paused(&mutex, "app:2");
}

/// The connections to `server`, except those of Sentinel, of replication and of this function.
fn clients(server: &Server) -> usize {
    let list = server.admin().cmd(&["CLIENT", "LIST", "TYPE", "normal"]).text().unwrap();
    list.lines().filter(|line| !line.contains("name=sentinel-")).count() - 1
}

#[test]
fn proof_leaves_no_connection_to_the_former_primary() {
    let service = Service::start();
    let mutex = service.connect();
    takes_a_free_lock(&mutex, "key");
    service.sentinel.fail_over(&service.first, &service.second);
    takes_a_free_lock(&mutex, "key");
    eventually(|| clients(&service.first) == 0);
}

#[test]
fn dropping_the_mutex_ends_the_search_for_a_proof() {
    let service = Service::start();
    // Connections may stay for one lease after the drop.
    let mutex = crate::builder(service.sentinel.url()).expiry(RENEWED_LEASE).connect().unwrap();
    // The former primary never becomes a replica, so the search would last for the full pause.
    service.lose_a_grant(&mutex, "lost");
    assert_paused(&mutex, "lost");
    drop(mutex);
    eventually(|| clients(&service.second) == 0);
}
