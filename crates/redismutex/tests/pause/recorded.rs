//! The pause that a single server records after a restart: who begins it, and that it is full.

use crate::TryUntilAnswered;
use redismutex::blocking::{Builder, RedisMutex};
use redismutex::{AfterFailover, Error};
use redismutex_core::protocol::failover::ERA;
use redismutex_core::{DEFAULT_BLOCK_TIME, DEFAULT_REPLY_TIMEOUT};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::server::available;
use redismutex_testkit::{BEYOND_PATIENCE, LONG_LEASE, PATIENCE, Proxy, Server, eventually};
use std::thread;
use std::time::{Duration, Instant};

/// A mutex without failover settings, whose full pause outlasts every wait of a test.
fn builder(url: String) -> Builder {
    RedisMutex::builder(url).expiry(LONG_LEASE).block_time(PATIENCE).reply_timeout(PATIENCE)
}

/// A client that knows the server, and has had no grant.
fn connect(server: &Server) -> RedisMutex {
    builder(server.bare_url()).connect().unwrap()
}

fn save(server: &Server) {
    server.admin().cmd(&["SET", "data", "1"]);
    server.admin().cmd(&["SAVE"]);
}

/// Whether the era record has a pause that lasts for more than half of a lease.
fn is_pause_full(server: &Server) -> bool {
    let record = server.admin().get(str::from_utf8(ERA).unwrap()).unwrap_or_default();
    let times: Vec<u128> = record.split(' ').skip(1).filter_map(|it| it.parse().ok()).collect();
    matches!(times[..], [over, since, ..] if over - since > LONG_LEASE.as_micros() / 2)
}

#[track_caller]
fn assert_full_pause(mutex: &RedisMutex, key: &str) {
    let error = mutex.try_until_answered(key).unwrap_err();
    assert!(error.retry_after().is_some(), "{error}");
}

#[test]
fn restart_with_data_makes_the_full_pause_and_keeps_held_locks() {
    let restart = |flavor, has_aof| {
        let server = Server::builder().flavor(flavor).persist(has_aof).start();
        let (holder, rival) = (connect(&server), connect(&server));
        let held = holder.acquire("held").unwrap();
        save(&server);
        server.restart();
        assert_full_pause(&rival, "free");
        assert!(is_pause_full(&server), "{flavor:?}");
        assert!(rival.try_acquire("held").unwrap().is_none());
        held.release().unwrap();
    };
    thread::scope(|scope| {
        for (flavor, _) in available() {
            scope.spawn(move || restart(flavor, false));
            scope.spawn(move || restart(flavor, true));
        }
    });
}

#[test]
fn emptied_server_makes_the_full_pause_even_with_an_append_only_file() {
    for (flavor, _) in available() {
        let server = Server::builder().flavor(flavor).persist(true).start();
        let mutex = connect(&server);
        save(&server);
        server.restart_empty();
        let error = mutex.try_until_answered("free").unwrap_err();
        assert!(
            error
                .to_string()
                .contains("after a restart or a failover, the server may have forgotten"),
            "{flavor:?}: {error}"
        );
    }
}

#[test]
fn holder_without_a_guard_begins_the_pause_by_itself() {
    for limit in [None, Some(2)] {
        let server = Server::start();
        let (holder, rival) = (connect(&server), connect(&server));
        let holder = limit.map_or(holder.clone(), |limit| holder.clone().with_limit(limit));
        save(&server);
        holder.acquire("key").unwrap().leak();
        server.restart();
        eventually(|| is_pause_full(&server));
        assert_full_pause(&rival, "free");
    }
}

#[test]
fn holder_connects_again_beside_an_attempt_that_a_proxy_never_answers() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    save(&server);
    let holder = builder(proxy.bare_url()).connect().unwrap();
    holder.acquire("key").unwrap().leak();
    // The first command of the next connection is lost, and so is all that follows it there.
    let lost = proxy.rule(Rule::when(Matcher::command("HELLO")).first(1).then(Action::DropRequest));
    server.restart();
    assert!(lost.wait_fired(PATIENCE));
    let hung_at = Instant::now();
    eventually(|| is_pause_full(&server));
    assert!(hung_at.elapsed() < DEFAULT_REPLY_TIMEOUT, "the attempt had to time out first");
}

#[cfg(feature = "tokio")]
#[test]
fn holder_returns_while_its_runtime_is_blocked() {
    let server = Server::start();
    save(&server);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mutex = redismutex::RedisMutex::builder(server.url()).expiry(LONG_LEASE);
    let mutex = mutex.reply_timeout(PATIENCE).build().unwrap();
    runtime.block_on(mutex.acquire("key")).unwrap().leak();
    server.restart();
    eventually(|| is_pause_full(&server));
}

#[test]
fn new_client_of_a_restarted_server_writes_no_record() {
    let server = Server::start();
    save(&server);
    server.restart();
    let newcomer = builder(server.url()).expiry(Duration::from_secs(3)).connect().unwrap();
    assert!(newcomer.try_acquire("key").unwrap().is_some());
    assert!(!server.admin().exists(str::from_utf8(ERA).unwrap()));
}

#[test]
fn longest_lease_waits_although_the_recorded_pause_is_over() {
    let server = Server::start();
    let brief = builder(server.url()).expiry(Duration::from_secs(3)).connect().unwrap();
    server.restart_empty();
    drop(brief.acquire("first").unwrap());
    let strict = builder(server.url()).longest_lease(BEYOND_PATIENCE).connect().unwrap();
    assert_full_pause(&strict, "other");
}

#[test]
fn flush_begins_a_pause_only_while_the_known_one_runs() {
    let server = Server::start();
    let brief = builder(server.url()).expiry(Duration::from_secs(3)).connect().unwrap();
    save(&server);
    server.restart();
    drop(brief.acquire("key").unwrap());
    server.admin().flush_all();
    assert!(brief.try_acquire("key").unwrap().is_some());

    let mutex = connect(&server);
    server.restart_empty();
    assert_full_pause(&mutex, "key");
    server.admin().flush_all();
    assert_full_pause(&mutex, "key");
}

#[test]
fn client_that_was_refused_begins_no_pause_after_a_later_flush() {
    let server = Server::start();
    let connect = || builder(server.url()).expiry(Duration::from_secs(8)).connect().unwrap();
    let (idle, other) = (connect(), connect());
    server.restart_empty();
    // On a stalled machine, the pause may be over already.
    let left = idle.try_until_answered("key").err().and_then(|error| error.retry_after());
    drop(other.acquire("key").unwrap());
    thread::sleep(left.unwrap_or_default().min(Duration::from_secs(1)));
    server.admin().flush_all();
    assert!(idle.try_acquire("key").unwrap().is_some());
}

#[test]
fn forgotten_holder_learns_of_a_grant_that_skipped_the_pause() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let holder = builder(proxy.url()).connect().unwrap();
    let hasty = builder(server.url()).after_failover(AfterFailover::GrantAtOnce).connect().unwrap();
    let mut guard = holder.acquire("key").unwrap();
    proxy.refuse();
    proxy.close_all();
    server.restart_empty();
    hasty.acquire("key").unwrap().release().unwrap();
    proxy.heal();
    let extended = guard.extend(LONG_LEASE);
    assert!(matches!(extended, Err(Error::Lost { .. })), "{extended:?}");
}

#[test]
fn cut_off_holder_has_no_rival_after_a_restart_from_an_old_snapshot() {
    let server = Server::start();
    let link = Proxy::start(server.address());
    let connect = |url| builder(url).expiry(Duration::from_secs(6)).connect().unwrap();
    let rival = connect(server.url());
    save(&server);
    let guard = connect(link.url()).acquire("key").unwrap();
    link.cut();
    server.restart();
    let _next = rival.acquire("key").unwrap();
    assert!(!guard.is_valid(), "two holders");
}

#[test]
fn default_wait_outlasts_a_pause_and_a_given_limit_is_kept() {
    let server = Server::start();
    let client = || RedisMutex::builder(server.url()).expiry(DEFAULT_BLOCK_TIME * 3 / 2);
    let plain = client().connect().unwrap();
    let limited = client().block_time(Duration::from_secs(2)).connect().unwrap();
    let restarted = Instant::now();
    server.restart_empty();
    thread::scope(|scope| {
        scope.spawn(|| {
            let error = limited.acquire("key").unwrap_err();
            assert!(error.retry_after().is_some(), "{error}");
        });
        plain.acquire("key").unwrap().release().unwrap();
    });
    assert!(restarted.elapsed() > DEFAULT_BLOCK_TIME);
}
