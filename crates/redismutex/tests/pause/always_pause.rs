//! `after_restart=always_pause`: a server that is younger than `longest_lease` grants no new lock.

use redismutex::blocking::{Builder, RedisMutex};
use redismutex::unstable::pause::Primary;
use redismutex::{AfterFailover, AfterRestart, Error};
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::proxy::Matcher;
use redismutex_testkit::{
    BEYOND_PATIENCE, Cluster, LONG_LEASE, ManualSentinel, PATIENCE, Proxy, RealProxy, Server,
    eventually,
};
use std::thread;
use std::time::{Duration, Instant};

use crate::service::{assert_paused, pause_start, takes_a_free_lock};
use crate::{TryUntilAnswered, builder, connect};

const ERA: &str = "redismutex:{0}:era";
/// The `longest_lease` of a test that waits until its server is old.
const BRIEF: Duration = Duration::from_secs(3);

/// For this mutex, a server stays young for longer than the test lasts.
fn strict(url: impl Into<String>) -> RedisMutex {
    builder(url).always_pause().connect().unwrap()
}

fn brief(url: impl Into<String>) -> Builder {
    builder(url).longest_lease(BRIEF).always_pause()
}

fn young() -> Server {
    Server::builder().young().start()
}

fn wait_until_old(server: &Server) {
    let uptime = || server.admin().info("server", "uptime_in_seconds").unwrap().parse().unwrap();
    eventually(|| Duration::from_secs(uptime()) > BRIEF);
}

#[track_caller]
fn assert_too_young<T: std::fmt::Debug>(tried: Result<T, Error>) {
    let error = tried.unwrap_err();
    assert!(error.to_string().contains("always_pause"), "{error}");
    let left = error.retry_after().unwrap();
    assert!(left <= BEYOND_PATIENCE + Duration::from_secs(1), "{left:?}");
}

fn all_keys(server: &Server) -> Vec<String> {
    let mut keys = server.admin().keys_matching("*");
    keys.sort();
    keys
}

#[test]
fn young_server_grants_no_kind_of_lock_and_stores_only_the_declaration() {
    let server = young();
    server.admin().acl_setuser("no-era", &["on", "nopass", "~key*", "~*{key*", "&*", "+@all"]);
    server.admin().acl_setuser("lock-only", &["on", "nopass", "~key*", "&*", "+@all"]);
    let as_user = |user| server.url().replace("://", &format!("://{user}:any@"));
    for url in [server.url(), as_user("no-era"), as_user("lock-only")] {
        assert_too_young(strict(url).try_acquire("key"));
    }
    let mutex = strict(server.url()).with_block_time(Duration::from_millis(700));
    assert_too_young(mutex.acquire("key"));
    assert_too_young(mutex.clone().with_limit(2).acquire("key"));
    assert_too_young(mutex.acquire_all(["key", "other"]));
    assert_too_young(mutex.get_or_compute("key", LONG_LEASE, || "computed"));
    assert!(mutex.inspect("key").unwrap().settles.is_some());
    assert_eq!(all_keys(&server), ["redismutex:{0}:leases"]);
}

#[test]
fn only_grant_at_once_cancels_the_value_of_the_url() {
    let server = young();
    let with_value = || builder(format!("{}&after_restart=always_pause", server.url()));
    let try_with = |builder: Builder| builder.connect().unwrap().try_acquire("key").map(drop);
    assert_too_young(try_with(with_value()));
    assert_too_young(try_with(with_value().after_restart(AfterRestart::Pause)));
    try_with(with_value().after_restart(AfterRestart::GrantAtOnce)).unwrap();
    try_with(with_value().after_failover(AfterFailover::GrantAtOnce)).unwrap();
}

#[test]
fn wait_ends_when_the_server_is_older_than_the_longest_lease() {
    let server = Server::start();
    let started = Instant::now();
    server.restart_empty();
    brief(server.url()).connect().unwrap().acquire("key").unwrap().release().unwrap();
    assert!(started.elapsed() >= BRIEF);
    assert!(!server.admin().exists(ERA));
}

#[test]
fn new_client_waits_for_a_young_quorum() {
    let voters = [(); 3].map(|()| young());
    let [first, second, third] = voters.each_ref().map(Server::url);
    let quorum = || builder(&first).node(&second).node(&third);
    let mutex = quorum().always_pause().connect().unwrap();
    assert_too_young(mutex.try_acquire("key"));
    // A pristine record says nothing about earlier leases.
    let _held = quorum().connect().unwrap().acquire("held").unwrap();
    assert_too_young(quorum().always_pause().connect().unwrap().try_acquire("key"));
    eventually(|| matches!(mutex.try_acquire("held"), Ok(None)));
    assert!(mutex.inspect("key").unwrap().settles.is_some());
}

#[test]
fn young_server_says_that_a_lock_is_busy_and_serves_a_stored_result() {
    let server = young();
    let plain = connect(server.url());
    let guard = plain.acquire("held").unwrap();
    plain.get_or_compute("flight", LONG_LEASE, || b"\xff\n\0 stored").unwrap();
    let before = all_keys(&server);

    let mutex = strict(server.url());
    assert!(mutex.try_acquire("held").unwrap().is_none());
    let waited = mutex.clone().with_block_time(Duration::from_secs(1)).acquire("held");
    assert!(matches!(waited, Err(Error::BlockTimeExceeded { .. })), "{waited:?}");
    let served = mutex.get_or_compute("flight", LONG_LEASE, || "computed").unwrap();
    assert_eq!(served, b"\xff\n\0 stored");
    assert_too_young(mutex.adopt("held", guard.value()));
    assert!(matches!(mutex.adopt("held", "another token"), Err(Error::Lost { .. })));
    assert_eq!(all_keys(&server), before);
}

/// In a queue, the waiter would be handed the lock.
#[test]
fn release_at_a_young_server_grants_nothing_to_a_waiter() {
    let server = young();
    let guard = connect(server.url()).acquire("key").unwrap();
    let proxy = Proxy::start(server.address());
    let mutex = strict(proxy.url()).with_block_time(Duration::from_secs(5));
    let waiter = thread::spawn(move || mutex.acquire("key"));
    assert!(proxy.wait_for(&Matcher::command("SUBSCRIBE"), 1, PATIENCE));
    thread::sleep(Duration::from_millis(300));
    guard.release().unwrap();
    assert!(waiter.join().unwrap().is_err());
    assert!(!server.admin().exists("key"));
}

#[test]
fn restored_lock_passes_on_to_a_client_that_has_waited() {
    let server = Server::start();
    let link = Proxy::start(server.address());
    let guard = connect(link.url()).acquire("key").unwrap();
    link.refuse();
    server.restart_empty();
    let mutex = strict(server.url());
    assert_too_young(mutex.try_acquire("key"));
    let waiter = thread::spawn(move || mutex.acquire("key"));
    link.heal();
    eventually(|| server.admin().get("key").as_deref() == Some(guard.value()));
    assert!(!waiter.is_finished());
    guard.release().unwrap();
    waiter.join().unwrap().unwrap().release().unwrap();
}

#[test]
fn operator_sees_the_wait_and_can_end_it() {
    let server = young();
    let mutex = strict(server.url());
    assert_too_young(mutex.try_acquire("key"));
    let waiter = thread::spawn(move || mutex.acquire("key"));
    let primary = Primary::all(&strict(server.url()), Some(BEYOND_PATIENCE)).unwrap().remove(0);
    let status = primary.status().unwrap();
    assert!(status.is_young && status.pauses());
    assert!(primary.end_pause(&status).unwrap());
    waiter.join().unwrap().unwrap().release().unwrap();
    assert!(!primary.status().unwrap().pauses());
    assert_eq!(strict(server.url()).inspect("key").unwrap().settles, None);
}

#[test]
fn client_that_returns_after_the_wait_obeys_a_longer_pause_of_a_holder() {
    for reconnects in [false, true] {
        let server = Server::start();
        let link = Proxy::start(server.address());
        let holder = connect(link.url());
        holder.acquire("key").unwrap().leak();
        link.refuse();
        server.restart_empty();
        let late = brief(server.url()).connect().unwrap();
        drop(late.try_acquire("early"));
        link.heal();
        eventually(|| server.admin().exists(ERA));
        wait_until_old(&server);
        if reconnects {
            server.admin().kill_clients();
        }
        let tried = late.try_until_answered("key");
        assert!(tried.as_ref().is_err_and(|error| error.retry_after().is_some()), "{tried:?}");
    }
}

/// A record of the spare would look to that client like a pause that is over.
#[test]
fn try_at_a_spare_server_does_not_spoil_the_pause_after_a_move() {
    let (old, spare) = (Server::start(), young());
    drop(brief(spare.url()).connect().unwrap().try_acquire("tried"));
    [&old, &spare].into_iter().for_each(wait_until_old);
    assert!(!spare.admin().exists(ERA));
    let address = Proxy::start(old.address());
    let mutex = brief(address.url()).connect().unwrap();
    takes_a_free_lock(&mutex, "key");
    address.turn_to(spare.address());
    address.close_all();
    drop(mutex.try_until_answered("key"));
    let record = spare.admin().get(ERA).unwrap();
    assert!(record.ends_with(" 1"), "no pause has begun: {record}");
}

#[test]
fn older_server_grants_at_once_after_a_flush_and_in_a_new_database_after_a_backup() {
    let server = Server::start();
    drop(Server::replica_of(&server));
    wait_until_old(&server);
    server.admin().flush_all();
    for path in ["/0", "/5"] {
        let mutex = brief(format!("redis://{}{path}", server.address())).connect().unwrap();
        assert!(mutex.try_acquire("key").unwrap().is_some());
    }
    assert!(!server.admin().exists(ERA));
}

#[test]
fn free_lock_at_an_older_server_costs_no_further_request() {
    let server = Server::start();
    wait_until_old(&server);
    let proxy = Proxy::start(server.address());
    let mutex = brief(proxy.url()).connect().unwrap();
    let looks = || proxy.requests_matching(&Matcher::command("GET"));
    let in_handshake = looks();
    mutex.acquire("first").unwrap().release().unwrap();
    assert!(looks() == in_handshake || proxy.connections() > 1, "it has looked for a pause");
    let mut costs = Vec::new();
    // A stall adds a renewal, so the least of several counts is the one to judge.
    for _ in 0..5 {
        let before = proxy.requests();
        mutex.acquire("key").unwrap().release().unwrap();
        costs.push(proxy.requests() - before);
    }
    assert_eq!(costs.into_iter().min(), Some(2));
}

#[test]
fn locks_work_behind_twemproxy_with_two_servers() {
    let servers = [(); 2].map(|()| young());
    let Some(proxy) = RealProxy::sharding_twemproxy(&servers.each_ref()) else { return };
    let mutex = strict(proxy.url());
    (0..100).for_each(|number| takes_a_free_lock(&mutex, &format!("{number}:key")));
    assert!(servers.iter().all(|server| !all_keys(server).is_empty()));
}

#[test]
fn older_node_that_refuses_keys_of_several_slots_keeps_its_queue() {
    let server = Server::builder().arg("cluster-enabled", "yes").start();
    server.admin().add_slots(0..16384);
    wait_until_old(&server);
    let mutex = brief(server.url()).connect().unwrap();
    let guard = mutex.acquire("key").unwrap();
    let other = brief(server.url()).connect().unwrap();
    let waiter = thread::spawn(move || other.acquire("key"));
    eventually(|| mutex.inspect("key").unwrap().waiting == 1);
    guard.release().unwrap();
    waiter.join().unwrap().unwrap().release().unwrap();
}

#[test]
fn first_lock_with_sentinel_waits_only_at_a_young_primary() {
    for is_old in [false, true] {
        let primary = if is_old { Server::start() } else { young() };
        let sentinel = ManualSentinel::start(primary.address());
        if is_old {
            wait_until_old(&primary);
            assert!(brief(sentinel.url()).connect().unwrap().try_acquire("key").unwrap().is_some());
        } else {
            assert_paused(&strict(sentinel.url()), "key");
        }
    }
}

/// The replica is old, so only a recorded pause reaches it.
#[test]
fn planned_failover_does_not_escape_the_pause_of_a_young_primary() {
    let (primary, replica) = (young(), Server::start());
    replica.follow(&primary);
    let sentinel = ManualSentinel::start(primary.address());
    assert_paused(&strict(sentinel.url()), "key");
    primary.failover_to(&replica);
    sentinel.name(replica.address());
    // A client without the value takes no server for young.
    assert_paused(&connect(sentinel.url()), "key");
}

/// The limit for which the manual says to stop the old primary, and to wait before the move.
#[test]
fn pause_of_a_sentinels_spare_primary_begins_with_its_first_try() {
    let (old, spare) = (Server::start(), young());
    let sentinel = ManualSentinel::start(old.address());
    let mutex = connect(sentinel.url());
    takes_a_free_lock(&mutex, "key");
    assert_paused(&strict(ManualSentinel::start(spare.address()).url()), "key");
    let since = pause_start(&spare);
    sentinel.name(spare.address());
    old.kill9();
    assert_paused(&mutex, "key");
    assert_eq!(pause_start(&spare), since);
}

#[test]
fn new_client_pauses_at_each_young_node_of_a_cluster() {
    let cluster = Cluster::builder().young().start();
    for node in cluster.servers() {
        assert_paused(&strict(cluster.url()), &cluster.key_at(node));
    }
}

/// All servers are young for the strict clients, so a pause that one of them began would show.
#[test]
fn rolling_restart_with_proofs_makes_no_pause() {
    let cluster = Cluster::builder().young().replicas(1).start();
    let mut primary = &cluster.servers()[0];
    let key = cluster.key_at(primary);
    takes_a_free_lock(&connect(cluster.url()), &key);
    crate::service::age_records(primary);
    let known = strict(cluster.url());
    takes_a_free_lock(&known, &key);
    for _ in 0..2 {
        let shard = cluster.shard(primary);
        shard.iter().filter(|it| it.port() != primary.port()).for_each(|replica| replica.restart());
        cluster.wait_until_linked(&shard, &key);
        cluster.wait_until_sound();
        primary = cluster.failover(primary, Failover::Planned);
        cluster.wait_until_linked(&shard, &key);
        takes_a_free_lock(&strict(cluster.url()), &key);
        takes_a_free_lock(&known, &key);
    }
}

#[test]
fn slot_that_moves_to_an_older_new_shard_is_not_paused() {
    let mut cluster = Cluster::start();
    cluster.add_shard();
    let new = &cluster.servers()[3];
    wait_until_old(new);
    let key = cluster.key_at(&cluster.servers()[0]);
    cluster.begin_move(cluster.slot(&key), new).end();
    assert!(brief(cluster.url()).connect().unwrap().try_acquire(&key).unwrap().is_some());
}
