//! Where no script can obey a pause, a client waits until the server is older than its leases.

use redismutex::blocking::{Builder, RedisMutex};
use redismutex::{AfterFailover, Error};
use redismutex_testkit::{
    BEYOND_PATIENCE, Cluster, Flavor, LONG_LEASE, ManualSentinel, PATIENCE, Server, eventually,
};
use std::thread;
use std::time::{Duration, Instant};

use crate::{TryUntilAnswered, builder, connect};

/// The ACL rules under which a client meets a pause that its scripts cannot obey.
const REFUSALS: [&str; 5] = [
    "~* +@all -time",
    "~* +@all -eval",
    "~* +@all -@sortedset",
    "~key* ~*{key* +@all",
    "~key* +@all",
];

/// The `longest_lease` of a test that waits until its server is old.
const BRIEF: Duration = Duration::from_secs(5);

/// Each server has the user in its configuration, so that it outlasts a restart.
fn user(rules: &str) -> String {
    format!("app on >secret &* {rules}")
}

fn as_app(url: String) -> String {
    url.replacen("://", "://app:secret@", 1)
}

fn acknowledged(server: &Server) -> Builder {
    builder(as_app(server.url())).acknowledged_by(1)
}

#[track_caller]
fn assert_waits<T: std::fmt::Debug>(tried: Result<T, Error>, case: &str) {
    let left = tried.as_ref().err().and_then(Error::retry_after);
    let longest = BEYOND_PATIENCE + Duration::from_secs(1);
    assert!(left.is_some_and(|left| left <= longest), "{case}: {tried:?}");
}

/// Tries twice, because a first refusal changes what the client sends.
#[track_caller]
fn assert_busy_or_paused(mutex: &RedisMutex, held: &str, free: &str, case: &str) {
    for _ in 0..2 {
        let tried = mutex.try_acquire(held);
        assert!(matches!(tried, Ok(None)), "{case}: {tried:?}");
        assert_waits(mutex.try_acquire(free), case);
    }
}

fn hold(server: &Server, key: &str) {
    server.admin().cmd(&["SET", key, "holder", "PX", &LONG_LEASE.as_millis().to_string()]);
}

/// A new replica acknowledges nothing for up to a second.
fn wait_until_acknowledged(primary: &Server) {
    let admin = primary.admin();
    admin.cmd(&["SET", "acknowledged", ""]);
    eventually(|| admin.cmd(&["WAIT", "1", "100"]).int() == Some(1));
}

#[test]
fn free_lock_is_paused_and_held_lock_is_busy_at_a_young_server() {
    for rules in REFUSALS {
        let server = Server::builder().young().arg("user", user(rules)).start();
        let _replica = Server::replica_of(&server);
        wait_until_acknowledged(&server);
        hold(&server, "key:held");
        let strict = builder(as_app(server.url())).always_pause();
        for builder in [acknowledged(&server), strict] {
            let mutex = builder.connect().unwrap();
            assert_busy_or_paused(&mutex, "key:held", "key", rules);
            assert_waits(mutex.with_block_time(Duration::from_secs(1)).acquire("key"), rules);
        }
        assert!(!server.admin().exists("key"), "{rules}");
    }
}

#[test]
fn share_is_busy_beside_a_writer_and_paused_beside_shares() {
    let server = Server::builder().young().arg("user", user("~key* ~*{key* +@all")).start();
    hold(&server, "key:written");
    let _reader = connect(server.url()).shared().acquire("key:read").unwrap();
    let strict = builder(as_app(server.url())).always_pause();
    for mutex in [acknowledged(&server), strict].map(|it| it.connect().unwrap()) {
        for share in [mutex.clone().shared(), mutex.with_limit(2)] {
            assert_busy_or_paused(&share, "key:written", "key:read", "share");
            assert_waits(share.try_acquire("key"), "share");
        }
    }
}

#[test]
fn server_without_scripts_is_asked_by_plain_commands() {
    if Flavor::Valkey91.find_or_say("server_without_scripts_is_asked").is_none() {
        return;
    }
    let rules = "~* +@all -@scripting";
    let servers = Server::builder().flavor(Flavor::Valkey91);
    let server = servers.clone().young().arg("user", user(rules)).start();
    let _replica = servers.replica_of(&server);
    hold(&server, "held");
    for builder in [acknowledged(&server), builder(as_app(server.url())).always_pause()] {
        let mutex = builder.connect().unwrap();
        assert_busy_or_paused(&mutex, "held", "free", rules);
        assert_waits(mutex.adopt("held", "holder"), rules);
        assert!(matches!(mutex.adopt("held", "another token"), Err(Error::Lost { .. })));
    }
}

#[test]
fn young_node_of_a_cluster_and_young_primary_of_a_sentinel_grant_nothing() {
    for rules in ["~* +@all -time", "~* +@all -eval", "~key* +@all"] {
        let cluster = Cluster::builder().young().arg("user", user(rules)).start();
        hold(cluster.owner_of_key("key:held"), "key:held");
        let mutex = builder(as_app(cluster.url())).always_pause().connect().unwrap();
        assert_busy_or_paused(&mutex, "key:held", "key", rules);

        let primary = Server::builder().young().arg("user", user(rules)).start();
        hold(&primary, "key:held");
        let sentinel = ManualSentinel::start(primary.address());
        let mutex = builder(as_app(sentinel.url())).always_pause().connect().unwrap();
        assert_busy_or_paused(&mutex, "key:held", "key", rules);
    }
}

/// The client knows the server, but can record no pause there.
fn try_waits_after_a_restart(server: &Server, url: String) {
    let mutex = builder(url).expiry(BRIEF).longest_lease(BRIEF).connect().unwrap();
    mutex.try_acquire("key").unwrap().unwrap().leak();
    let restart = Instant::now();
    server.restart_empty();
    thread::scope(|scope| {
        // A new connection has not seen the refusal of `check_era.lua`.
        scope.spawn(|| {
            thread::sleep(BRIEF / 3);
            server.admin().kill_clients();
        });
        eventually(|| mutex.try_acquire("key:other").is_ok());
        assert!(restart.elapsed() > BRIEF, "granted after {:?}", restart.elapsed());
    });
}

#[test]
fn default_client_waits_after_a_restart() {
    let restart = |rules| {
        let server = Server::builder().arg("user", user(rules)).start();
        try_waits_after_a_restart(&server, as_app(server.url()));
    };
    thread::scope(|scope| {
        for rules in REFUSALS {
            let named = thread::Builder::new().name(rules.to_owned());
            named.spawn_scoped(scope, move || restart(rules)).unwrap();
        }
    });
}

#[test]
fn client_that_asks_for_no_pause_does_not_wait() {
    let server = Server::builder().arg("user", user("~* +@all -time")).start();
    let at_once = builder(as_app(server.url())).after_failover(AfterFailover::GrantAtOnce);
    let mutex = at_once.longest_lease(LONG_LEASE).connect().unwrap();
    let restart = Instant::now();
    server.restart_empty();
    mutex.try_until_answered("key").unwrap().unwrap().release().unwrap();
    assert!(restart.elapsed() < PATIENCE);
}

#[test]
fn wait_ends_when_the_server_is_older_than_the_longest_lease() {
    let started = Instant::now();
    let server = Server::builder().young().arg("user", user("~* +@all -time")).start();
    let _replica = Server::replica_of(&server);
    let mutex = acknowledged(&server).longest_lease(BRIEF).connect().unwrap();
    drop(mutex.acquire("key").unwrap());
    assert!(started.elapsed() >= BRIEF);
}

#[test]
fn plain_url_of_a_cluster_of_one_shard_waits() {
    let server = Server::builder().arg("cluster-enabled", "yes").start();
    server.admin().add_slots(0..16384);
    eventually(|| server.admin().cmd(&["CLUSTER", "INFO"]).text().unwrap().contains("state:ok"));
    try_waits_after_a_restart(&server, server.url());
}
