//! With no settings, a key leaves a pause when the lost leases of its family have ended.

use redismutex::Error;
use redismutex::blocking::RedisMutex;
use redismutex_core::protocol::failover::declaration::Family;
use redismutex_testkit::{ManualSentinel, PATIENCE, Proxy, Sentinels, Server, eventually};
use std::thread;
use std::time::{Duration, Instant};

const LEASES: &str = "redismutex:{0}:leases";
const SHORT: Duration = Duration::from_secs(7);
const LONG: Duration = Duration::from_secs(12);
const MINUTE: Duration = Duration::from_secs(60);
/// What a promotion adds, and for how long a raise may be unsettled.
const TEN_SECONDS: Duration = Duration::from_secs(10);

fn with_lease(url: impl Into<String>, lease: Duration) -> RedisMutex {
    RedisMutex::builder(url).expiry(lease).block_time(2 * MINUTE).connect().unwrap()
}

fn uses(mutex: &RedisMutex, key: &str) {
    mutex.acquire(key).unwrap().release().unwrap();
}

/// Saves the test the 70 s after which the hash has every declaration.
fn age_the_hash(server: &Server) {
    let admin = server.admin();
    assert!(admin.exists(LEASES));
    admin.cmd(&["HSET", LEASES, "born", "1"]);
}

fn bound_of(server: &Server, key: &str) -> Option<u64> {
    let stored = server.admin().cmd(&["HGET", LEASES, &Family::of(key.as_bytes()).field()]);
    stored.text()?.split(' ').next()?.parse().ok()
}

/// The pause that a try of `key` reports, once it reaches the server.
fn pause_of(mutex: &RedisMutex, key: &str) -> Duration {
    let mut left = None;
    eventually(|| {
        let tried = mutex.try_acquire(key);
        let Err(Error::Unavailable { cause, .. }) = tried else { panic!("{key}: {tried:?}") };
        left = cause.fault().pause_left();
        left.is_some()
    });
    left.unwrap()
}

/// The key of a default client opens `after` the `fault`, while a living lock of a minute goes on,
/// and a free key of that family stays closed.
fn opens_beside_a_long_lock(url: &str, primary: &Server, after: Duration, fault: impl FnOnce()) {
    let (short, long) = (with_lease(url, SHORT), with_lease(url, MINUTE));
    let report = long.acquire("report:1").unwrap();
    uses(&short, "invoice:1");
    age_the_hash(primary);
    let began = Instant::now();
    fault();
    let left = pause_of(&short, "invoice:1");
    assert!(left <= after + Duration::from_millis(1), "{left:?}");
    let (first, second) = thread::scope(|scope| {
        let take = || {
            uses(&short, "invoice:1");
            began.elapsed()
        };
        let first = scope.spawn(take);
        (take(), first.join().unwrap())
    });
    assert!(first.min(second) >= after, "{first:?} {second:?}");
    assert!(short.inspect("invoice:2").unwrap().settles.is_none());
    assert!(short.inspect("report:2").unwrap().settles.is_some());
    assert!(pause_of(&short, "report:2") > Duration::ZERO);
    assert!(short.try_acquire_all(["invoice:3", "report:3"]).is_err());
    assert!(report.is_valid());
    report.release().unwrap();
}

#[test]
fn key_opens_one_lease_after_a_restart_with_data() {
    let server = Server::builder().persist(true).start();
    opens_beside_a_long_lock(&server.url(), &server, SHORT, || server.restart());
}

#[test]
fn key_opens_ten_seconds_later_after_a_promotion_by_sentinel() {
    let sentinels = Sentinels::start();
    let (old, replica) = (sentinels.primary(), sentinels.replicas()[0]);
    opens_beside_a_long_lock(&sentinels.url(), old, SHORT + TEN_SECONDS, || {
        replica.wait_until_caught_up(old);
        old.kill9();
        assert_eq!(sentinels.replacement_of(old).port(), replica.port());
    });
}

#[test]
fn key_opens_ten_seconds_later_after_a_promotion_behind_one_address() {
    let old = Server::start();
    let replica = Server::replica_of(&old);
    let address = Proxy::start(old.address());
    opens_beside_a_long_lock(&address.url(), &old, SHORT + TEN_SECONDS, || {
        replica.wait_until_caught_up(&old);
        old.kill9();
        replica.promote();
        address.turn_to(replica.address());
    });
}

/// The rival has the default lease, and either has used the server or comes after the restart.
#[test]
fn rival_waits_for_the_declared_lease_of_a_holder_that_has_ended() {
    let play = |knew_server: bool| {
        let server = Server::start();
        let holder = with_lease(server.url(), LONG);
        let running = knew_server.then(|| with_lease(server.url(), SHORT));
        uses(&holder, "invoice:1");
        age_the_hash(&server);
        server.admin().cmd(&["SAVE"]);
        let taken = Instant::now();
        holder.acquire("invoice:2").unwrap().leak();
        drop(holder);
        server.restart();
        uses(&running.unwrap_or_else(|| with_lease(server.url(), SHORT)), "invoice:2");
        assert!(taken.elapsed() >= LONG, "two holders after {:?}", taken.elapsed());
    };
    thread::scope(|scope| {
        [false, true]
            .map(|knew_server| scope.spawn(move || play(knew_server)))
            .map(|it| it.join().unwrap())
    });
}

#[test]
fn living_process_declares_a_leaked_lease_again() {
    let server = Server::start();
    let holder = with_lease(server.url(), MINUTE);
    uses(&holder, "report:1");
    age_the_hash(&server);
    server.admin().cmd(&["SAVE"]);
    holder.acquire("invoice:1").unwrap().leak();
    server.restart();
    eventually(|| bound_of(&server, "invoice:1") == Some(60));
    assert!(pause_of(&with_lease(server.url(), SHORT), "invoice:1") > SHORT);
}

#[test]
fn new_hash_and_strict_clients_keep_the_whole_pause() {
    for query in ["", "&longest_lease=60", "&after_restart=always_pause"] {
        let server = Server::builder().persist(true).start();
        let long = with_lease(server.url(), MINUTE);
        let report = long.acquire("report:1").unwrap();
        if !query.is_empty() {
            age_the_hash(&server);
            uses(&with_lease(server.url() + query, LONG), "export:1");
        }
        server.restart();
        eventually(|| server.admin().exists("redismutex:{0}:era"));
        assert!(pause_of(&with_lease(server.url(), SHORT), "invoice:1") > SHORT, "{query}");
        report.release().unwrap();
    }
}

#[test]
fn user_whose_acl_refuses_the_hash_gets_the_whole_pause() {
    let keys = "~invoice:* ~redismutex:{invoice:* ~redismutex:{0}:era ~redismutex:{0}:lineage";
    let user = format!("app on >pw {keys} &* +@all");
    let server = Server::builder().persist(true).arg("user", user).start();
    let refused = with_lease(server.url().replacen("://", "://app:pw@", 1), LONG);
    uses(&refused, "invoice:1");

    let long = with_lease(server.url(), MINUTE);
    let report = long.acquire("report:1").unwrap();
    age_the_hash(&server);
    server.restart();
    eventually(|| server.admin().cmd(&["HGET", LEASES, "pause"]).text().is_some());
    assert!(pause_of(&refused, "invoice:1") > LONG);
    report.release().unwrap();
}

#[test]
fn only_a_raise_costs_a_wait_for_the_replicas_and_the_hash_expires() {
    let primary = Server::start();
    let _replica = Server::replica_of(&primary);
    let admin = primary.admin();
    uses(&with_lease(primary.url(), SHORT), "invoice:1");
    assert!(!admin.exists(LEASES), "a default lease is not declared");
    let long = with_lease(primary.url(), LONG);
    (0..20).for_each(|number| uses(&long, &format!("invoice:{number}")));
    assert_eq!(bound_of(&primary, "invoice:1"), Some(12));
    // A replica that has just attached may miss the first one.
    assert!((1..=3).contains(&admin.calls("wait").unwrap()));
    assert!(admin.pttl(LEASES) > 0);
    uses(&with_lease(primary.url(), TEN_SECONDS), "invoice:1");
    assert_eq!(bound_of(&primary, "invoice:1"), Some(12), "a bound never falls");
}

#[test]
fn replica_that_misses_the_first_wait_is_asked_again() {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    let mutex = with_lease(primary.url(), MINUTE);
    let silence = replica.pause();
    let began = Instant::now();
    thread::scope(|scope| {
        scope.spawn(|| uses(&mutex, "invoice:1"));
        // A stall can let the replica count as silent, and then no WAIT is sent.
        eventually(|| primary.admin().calls("wait") >= Some(2) || began.elapsed() > SHORT);
        drop(silence);
    });
    assert_ne!(primary.admin().calls("wait"), Some(1));
}

/// The primary no longer lists the replica, so only the Sentinel knows of it.
#[test]
fn first_long_lease_waits_for_a_missing_replica_outside_its_limit() {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    let sentinel = ManualSentinel::start(primary.address());
    sentinel.wait_for_replicas(1);
    let short = RedisMutex::builder(sentinel.url()).expiry(SHORT).renew(false).connect().unwrap();
    let long = RedisMutex::builder(sentinel.url()).expiry(MINUTE).connect().unwrap();
    replica.kill9();
    let waits = |call: &(dyn Fn() + Sync)| {
        let began = Instant::now();
        call();
        assert!((TEN_SECONDS * 98 / 100..TEN_SECONDS + PATIENCE).contains(&began.elapsed()));
    };
    thread::scope(|scope| {
        scope
            .spawn(|| waits(&|| long.try_acquire("report:1").unwrap().unwrap().release().unwrap()));
        waits(&|| {
            let mut guard = short.acquire("invoice:1").unwrap();
            guard.extend(MINUTE).unwrap();
            assert!(guard.remaining() > LONG);
            guard.release().unwrap();
        });
    });
}

/// A key's family opens early only if the script finds the field that the client has declared.
#[test]
fn client_and_script_agree_on_the_family_of_a_key() {
    let server = Server::start();
    let source = include_str!("../../../redismutex-core/src/protocol/failover/pause_end.lua");
    let script = format!("{source}\nreturn family_of(ARGV[1])");
    let field = |key: &[u8]| {
        let reply = server.admin().cmd(&[b"EVAL", script.as_bytes(), b"0", key]);
        assert_eq!(reply.text(), Some(Family::of(key).field()), "{}", key.escape_ascii());
        Family::of(key)
    };
    assert_eq!(field(b"invoice:7"), field(b"invoice:{a81f}:9"));
    assert_eq!(field(b"a::b"), field(b":a:1:b:"));
    assert_eq!(field(b"job7"), field(b":"));
    assert_ne!(field(b"user:alice"), field(b"user:bob"));
    for key in ["größe:٣".as_bytes(), b"\0:\xff\xb2:x y", &[b'k'; 70_000]] {
        field(key);
    }
}
