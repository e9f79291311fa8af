//! Servers that lack a command. Only a permanent refusal leads to a fallback, which is logged once.

use crate::support::{Bench, Kind, ms};
use crate::warnings::{self, assert_warned_once};
use redismutex::Error;
use redismutex::blocking::RedisMutex;
use redismutex_core::protocol::failover::ERA;
use redismutex_core::protocol::{Delivery, Fault, slot_of, waiter_entry};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, Server, eventually};
use std::time::{Duration, SystemTime};

fn mutex(url: impl Into<String>) -> RedisMutex {
    warnings::collect();
    crate::builder(url).build().unwrap()
}

/// The URL of a user who may do everything but `denied`.
fn url_without(server: &Server, denied: &str) -> String {
    server.admin().acl_setuser("app", &["on", ">secret", "~*", "&*", "+@all", denied]);
    format!("redis://app:secret@{}/0", server.address())
}

/// Records that a pause of a minute has just begun after a restart.
fn begin_pause(server: &Server) {
    let now_us = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros();
    let record = format!("{} {} {now_us} 60000 1", server.history(), now_us + 60_000_000);
    server.admin().cmd(&[b"SET".as_slice(), ERA, record.as_bytes()]);
}

fn paused_server() -> Server {
    let server = Server::start();
    begin_pause(&server);
    server
}

#[test]
fn passing_error_does_not_end_the_pause() {
    const BUSY: &str = "BUSY Redis is busy running a script.";
    let server = paused_server();
    for (command, error) in [
        ("INFO", BUSY),
        ("GET", BUSY),
        ("INFO", "ERR Connection timed out"),
        ("GET", "upstream failure"),
        ("EVAL", "ERR Script killed by user with SCRIPT KILL..."),
        ("EVAL", "NOAUTH Authentication required."),
        ("EVALSHA", "ERR Connection timed out"),
        ("EVALSHA", "THROTTLED too many requests"),
    ] {
        let proxy = Proxy::start(server.address());
        let refusal = Rule::when(Matcher::command(command)).first(1).then(Action::Refuse(error));
        let (refusal, mutex) = (proxy.rule(refusal), mutex(proxy.url()));
        let granted = |_| mutex.try_acquire("k").is_ok_and(|guard| guard.is_some());
        assert!(!(0..2).any(granted), "granted after {command} met {error}");
        assert_eq!(refusal.fired(), 1, "{command}");
    }
}

#[test]
fn user_without_info_is_warned_of_restarts() {
    let server = Server::start();
    let mutex = mutex(url_without(&server, "-info"));
    for _ in 0..2 {
        mutex.acquire("k").unwrap().release().unwrap();
    }
    assert_warned_once(server.port(), "twice");
    assert_warned_once(server.port(), "two holders");
}

/// A proxy that refuses a script with keys of several slots, and hides nothing else of `server`.
fn refusing_several_slots(server: &Server) -> Proxy {
    let spans_slots = Matcher::test(|words| {
        let [command, _, count, rest @ ..] = words else { return false };
        let count = String::from_utf8_lossy(count).parse().unwrap_or(0);
        let mut slots = rest.iter().take(count).map(|key| slot_of(key));
        let first = slots.next();
        command.starts_with(b"EVAL") && slots.any(|slot| Some(slot) != first)
    });
    let proxy = Proxy::start(server.address());
    let refusal = Action::Refuse("CROSSSLOT Keys in request don't hash to the same slot");
    proxy.rule(Rule::when(spans_slots).then(refusal));
    proxy
}

#[test]
fn restart_warns_once_of_two_holders_where_several_slots_are_refused() {
    for is_held in [false, true] {
        let server = Server::start();
        let proxy = refusing_several_slots(&server);
        warnings::collect();
        let mutex = crate::builder(proxy.url()).expiry(ms(3000)).build().unwrap();
        let mut guard = Some(mutex.acquire("k").unwrap());
        if let Some(guard) = guard.take_if(|_| !is_held) {
            guard.release().unwrap();
        }
        server.restart_empty();
        // A pause that ends before the server's youth is waited out, and so needs no warning.
        begin_pause(&server);
        assert!(guard.is_none_or(|guard| guard.lost_within(PATIENCE)));
        for _ in 0..2 {
            mutex.acquire("k").unwrap().release().unwrap();
            proxy.close_all();
        }
        for words in ["twice", "two holders", "redis+cluster://", "restart running clients"] {
            assert_warned_once(proxy.address().port(), words);
        }
    }
}

#[test]
fn user_without_info_waits_for_a_pause_that_others_began() {
    let server = paused_server();
    let tried = mutex(url_without(&server, "-info")).try_acquire("k");
    assert!(matches!(tried, Err(Error::Unavailable { .. })), "{tried:?}");
}

/// A proxy that answers INFO with `info`, and a client of it with `acknowledged_by`.
/// `rule` says whether its scripts may call INFO.
fn answering_info(server: &Server, info: &'static str, rule: &str) -> (Proxy, RedisMutex) {
    let proxy = Proxy::start(server.address());
    proxy.rule(Rule::when(Matcher::command("INFO")).then(Action::Answer(info)));
    url_without(server, rule);
    let query = "acknowledged_by=1&longest_lease=5";
    let mutex = mutex(format!("redis://app:secret@{}/0?{query}", proxy.address()));
    (proxy, mutex)
}

/// The id is missing from the proxy's INFO, or scripts may not read it, or both.
#[test]
fn acknowledgement_works_without_a_replication_id() {
    const WITH_ID: &str =
        "role:master\r\nmaster_replid:0123456789abcdef0123456789abcdef01234567\r\n";
    const WITHOUT_ID: &str = "role:master\r\nconnected_slaves:1\r\n";
    for (info, rule, warning) in [
        (WITH_ID, "-info", "inside scripts"),
        (WITHOUT_ID, "-info", "inside scripts"),
        (WITHOUT_ID, "+info", "two holders"),
    ] {
        let server = Server::start();
        let _replica = Server::replica_of(&server);
        let (proxy, mutex) = answering_info(&server, info, rule);
        for _ in 0..2 {
            let mut guard = mutex.acquire("k").unwrap();
            guard.extend(ms(6000)).unwrap();
            guard.release().unwrap();
        }
        assert_warned_once(proxy.address().port(), warning);
    }
}

#[test]
fn acknowledgement_is_refused_where_info_names_no_role() {
    let server = Server::start();
    let _replica = Server::replica_of(&server);
    let (_proxy, mutex) = answering_info(&server, "connected_slaves:1\r\n", "-info");
    let error = mutex.try_acquire("k").unwrap_err();
    assert!(error.to_string().contains("names no role"), "{error}");
    assert!(error.to_string().contains("remove acknowledged_by"), "{error}");
}

#[test]
fn policy_that_evicts_is_warned_of_where_info_shows_no_limit() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let asks = Matcher::test(|words| words == [b"INFO".to_vec(), b"memory".to_vec()]);
    proxy.rule(Rule::when(asks).then(Action::Answer("maxmemory_policy:volatile-lru\r\n")));
    mutex(proxy.url()).acquire("k").unwrap().release().unwrap();
    assert_warned_once(proxy.address().port(), "can evict a held lock");
}

#[test]
fn refusal_of_several_slots_names_a_database_without_shards() {
    let fault = Fault::of_server("CROSSSLOT Keys in request don't hash to the same slot");
    assert!(fault.message.contains("a database without shards"), "{fault}");
}

/// With `cluster-allow-reads-when-down`, the script starts, and fails at its first write.
#[test]
fn cluster_that_is_down_causes_no_fallback() {
    let servers = Server::builder().arg("cluster-enabled", "yes");
    let server = servers.arg("cluster-allow-reads-when-down", "yes").start();
    let admin = server.admin();
    admin.add_slots(1..16384);
    let url = format!("redis+cluster://{}?after_failover=grant_at_once", server.address());
    let mutex = mutex(url);
    for mutex in [mutex.clone(), mutex.clone().with_limit(2)] {
        let tried = mutex.try_acquire("k");
        assert!(matches!(tried, Err(Error::Unavailable { .. })), "{tried:?}");
    }
    admin.cmd(&["CLUSTER", "ADDSLOTS", "0"]);
    let _guard = mutex.acquire("k").unwrap();
    assert!(admin.exists("redismutex:{k}:grant"), "the full script has not run");
}

#[test]
fn lock_works_without_a_fence_where_scripts_may_not_call_time() {
    let server = Server::start();
    let mutex = mutex(url_without(&server, "-time"));
    for _ in 0..2 {
        let mut guard = mutex.acquire("k").unwrap();
        assert_eq!(guard.fence(), None);
        assert!(mutex.try_acquire("k").unwrap().is_none());
        assert!(mutex.inspect("k").unwrap().holder.is_some());
        guard.extend(LONG_LEASE).unwrap();
        guard.release().unwrap();
    }
    assert_warned_once(server.port(), "TIME");
    let error = mutex.once("k", Duration::from_secs(60)).err().unwrap();
    assert!(error.to_string().contains("TIME"), "{error}");
}

#[test]
fn dead_waiter_is_skipped_where_pubsub_is_refused() {
    let bench = Bench::new(Kind::Blocking);
    let mutex = mutex(url_without(&bench.server, "-pubsub"));
    let guard = mutex.acquire("k").unwrap();
    let dead =
        waiter_entry(Duration::from_secs(600), Delivery::Channel("redismutex:dead"), 1, "dead", "");
    bench.admin.cmd(&[&b"ZADD"[..], b"redismutex:{k}:queue", b"1", &dead]);
    let alive = bench.direct().block(PATIENCE).acquiring("k");
    bench.queued("k", 2);
    guard.release().unwrap();
    assert_ne!(bench.admin.get("k").as_deref(), Some("dead"));
    alive.end().0.unwrap().release().unwrap();
}

#[test]
fn scripts_are_sent_in_full_where_evalsha_is_renamed() {
    let server = Server::builder().without("EVALSHA").start();
    let mutex = mutex(server.url());
    mutex.acquire("k").unwrap().release().unwrap();
    let guard = mutex.acquire("k").unwrap();
    assert!(guard.fence().is_some());
    server.restart_empty();
    eventually(|| server.admin().exists("k"));
    guard.release().unwrap();
    assert_warned_once(server.port(), "EVALSHA");
}
