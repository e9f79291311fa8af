//! A server fails while a slot moves key by key.

use redismutex::blocking::RedisMutex;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Cluster, LONG_LEASE, PATIENCE, Server, eventually};
use std::time::{Duration, Instant};

const LEASE: Duration = Duration::from_secs(10);

fn connect(cluster: &Cluster) -> RedisMutex {
    let builder = RedisMutex::builder(cluster.url()).expiry(LEASE).longest_lease(LEASE);
    builder.block_time(LEASE + PATIENCE).connect().unwrap()
}

/// Takes a lock whose holder is cut off from then on. Returns the end of its lease.
fn hold(mutex: &RedisMutex, key: &str) -> Instant {
    let guard = mutex.acquire(key).unwrap();
    let end = Instant::now() + guard.remaining();
    guard.leak();
    end
}

fn is_granted_after(mutex: &RedisMutex, key: &str, end: Instant) {
    eventually(|| match mutex.try_acquire(key) {
        Err(error) => error.to_string().contains("forgotten grants"),
        // A stall may outlast the lease and the pause.
        Ok(guard) => {
            assert!(guard.is_some() && Instant::now() > end, "two holders");
            true
        }
    });
    let guard = mutex.acquire(key).unwrap();
    assert!(Instant::now() > end, "two holders");
    guard.release().unwrap();
}

/// The era record that speaks for a server: it is kept for longer than those of its other slots.
fn home_record(server: &Server) -> String {
    let records = server.admin().keys_matching("redismutex:*:era");
    records.into_iter().max_by_key(|record| server.admin().pttl(record)).unwrap()
}

fn move_slot_of(cluster: &Cluster, key: &str, target: &Server) {
    let moving = cluster.begin_move(cluster.slot(key), target);
    moving.move_keys();
    moving.end();
}

#[test]
fn restarted_target_of_a_move_grants_no_forgotten_lock() {
    let cluster = Cluster::start();
    let [source, target, ..] = cluster.servers() else { panic!("three primaries") };
    let (mutex, key) = (connect(&cluster), cluster.key_at(source));
    let _moving = cluster.begin_move(cluster.slot(&key), target);
    target.admin().cmd(&["CLUSTER", "SAVECONFIG"]);
    let end = hold(&mutex, &key);
    target.restart_empty();
    is_granted_after(&mutex, &key, end);
}

#[test]
fn replaced_target_of_a_move_grants_no_forgotten_lock() {
    let cluster = Cluster::builder().replicas(1).start();
    let [source, target, ..] = cluster.servers() else { panic!("three primaries") };
    let key = cluster.key_at(source);
    let _broken_off = cluster.begin_move(cluster.slot(&key), target);
    cluster.fall_behind(target);
    let end = hold(&connect(&cluster), &key);
    target.kill9();
    let _moving =
        cluster.begin_move(cluster.slot(&key), cluster.failover(target, Failover::Takeover));
    is_granted_after(&connect(&cluster), &key, end);
}

#[test]
fn lock_that_the_source_of_a_move_forgot_is_not_granted() {
    let cluster = Cluster::builder().replicas(1).start();
    let [source, target, ..] = cluster.servers() else { panic!("three primaries") };
    let key = cluster.key_at(source);
    cluster.fall_behind(source);
    let end = hold(&connect(&cluster), &key);
    source.kill9();
    cluster.failover(source, Failover::Takeover);
    let _moving = cluster.begin_move(cluster.slot(&key), target);
    is_granted_after(&connect(&cluster), &key, end);
}

/// The record that tells whether the source pauses has left it.
#[test]
fn home_slot_grants_no_lock_until_its_move_ends() {
    let cluster = Cluster::start();
    let [source, target, ..] = cluster.servers() else { panic!("three primaries") };
    let mutex = connect(&cluster);
    hold(&mutex, &cluster.key_at(source));
    let home = home_record(source);
    let (moving, key) = (cluster.begin_move(cluster.slot(&home), target), home + ":job");
    mutex.acquire(&key).unwrap().release().unwrap();
    moving.move_keys();
    let error = mutex.try_acquire(&key).unwrap_err();
    assert!(error.to_string().contains("until the move has ended"), "{error}");
    moving.end();
    mutex.acquire(&key).unwrap().release().unwrap();
}

#[test]
fn replicas_confirm_both_servers_of_a_move() {
    let cluster = Cluster::builder().replicas(1).start();
    let [source, target, ..] = cluster.servers() else { panic!("three primaries") };
    let (key, lease) = (cluster.key_at(source), Duration::from_secs(3));
    let _moving = cluster.begin_move(cluster.slot(&key), target);
    let builder = RedisMutex::builder(cluster.url()).expiry(lease).longest_lease(lease);
    let mutex =
        builder.acknowledged_by(1).block_time(PATIENCE).reply_timeout(PATIENCE).connect().unwrap();
    drop(mutex.acquire(&key).unwrap());
}

#[test]
fn lock_is_released_while_its_slot_pauses_and_moves() {
    let cluster = Cluster::builder().replicas(1).start();
    let [source, target, ..] = cluster.servers() else { panic!("three primaries") };
    let (mutex, key) = (crate::connect(cluster.url()), cluster.key_at(source));
    let mut guard = mutex.acquire(&key).unwrap();
    let source = cluster.failover(source, Failover::Takeover);
    guard.extend(LONG_LEASE).unwrap();
    let _moving = cluster.begin_move(cluster.slot(&key), target);
    guard.release().unwrap();
    assert_eq!(source.admin().keys_matching(&key), [""; 0]);
}

#[test]
fn target_without_slots_grants_locks_until_it_restarts() {
    let cluster = Cluster::builder().arg("cluster-allow-replica-migration", "no").start();
    let [source, target, ..] = cluster.servers() else { panic!("three primaries") };
    let key = cluster.key_at(source);
    source.admin().cmd(&["CLUSTER", "BUMPEPOCH"]);
    let all: Vec<_> = (0..16_384).map(|slot| slot.to_string()).collect();
    let admin = source.admin();
    admin.cmd(&["MULTI"]);
    for verb in ["DELSLOTS", "ADDSLOTS"] {
        admin.cmd(&[&["CLUSTER".to_owned(), verb.to_owned()], &all[..]].concat());
    }
    admin.cmd(&["EXEC"]);
    let ranges = || target.admin().cmd(&["CLUSTER", "SLOTS"]).parts().len();
    eventually(|| ranges() == 1);
    let _moving = cluster.begin_move(cluster.slot(&key), target);
    target.admin().cmd(&["CLUSTER", "SAVECONFIG"]);
    let mutex = connect(&cluster);
    let end = hold(&mutex, &key);
    target.restart_empty();
    is_granted_after(&mutex, &key, end);
}

/// Moves the home slot of `server` to `other`, without any record. Returns a key in it.
fn lend_home_slot(cluster: &Cluster, server: &Server, other: &Server) -> String {
    hold(&connect(cluster), &cluster.key_at(server));
    let home = home_record(server);
    server.admin().flush_all();
    move_slot_of(cluster, &home, other);
    server.admin().cmd(&["CLUSTER", "SAVECONFIG"]);
    home
}

#[test]
fn server_with_old_data_pauses_though_it_gets_a_new_home_slot() {
    let cluster = Cluster::start();
    let [server, other, ..] = cluster.servers() else { panic!("three primaries") };
    let (home, key) = (lend_home_slot(&cluster, server, other), cluster.key_at(server));
    hold(&connect(&cluster), &cluster.key_at(server));
    server.admin().cmd(&["SAVE"]);
    let end = hold(&connect(&cluster), &key);
    server.kill9();
    server.restart();
    move_slot_of(&cluster, &home, server);
    is_granted_after(&connect(&cluster), &key, end);
}

#[test]
fn paused_server_that_gets_a_new_home_slot_goes_on_pausing() {
    let cluster = Cluster::start();
    let [server, other, ..] = cluster.servers() else { panic!("three primaries") };
    let home = lend_home_slot(&cluster, server, other);
    let (mutex, [key, free]) = (connect(&cluster), [(); 2].map(|()| cluster.key_at(server)));
    let end = hold(&mutex, &key);
    server.restart_empty();
    eventually(|| mutex.try_acquire(&free).unwrap_err().to_string().contains("paused for"));
    move_slot_of(&cluster, &home, server);
    is_granted_after(&connect(&cluster), &key, end);
}

/// Its replica hides from the target that it has never failed over, but not when it was started.
#[test]
fn slots_move_without_a_pause_in_a_cluster_that_never_failed() {
    let (cluster, lease) = (Cluster::builder().replicas(1).start(), Duration::from_secs(2));
    let [source, target, ..] = cluster.servers() else { panic!("three primaries") };
    let uptime = |server: &Server| server.admin().info("server", "uptime_in_seconds").unwrap();
    eventually(|| uptime(target).parse::<u64>().unwrap() > 6);
    let try_as_new_client = |key: &str| {
        let mutex = RedisMutex::builder(cluster.url()).longest_lease(lease).connect().unwrap();
        mutex.try_acquire(key).unwrap().unwrap().release().unwrap();
    };
    // In slot 3300 of the source, which ranks too low to speak for a server.
    let key = "b";
    try_as_new_client(key);
    for server in [target, source] {
        move_slot_of(&cluster, key, server);
        try_as_new_client(key);
    }
}
