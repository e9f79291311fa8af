//! The short pause of a single server that restarts with its data, and what makes it whole.

use crate::TryUntilAnswered;
use redismutex::blocking::{Builder, RedisMutex};
use redismutex::{AfterFailover, Error};
use redismutex_core::DEFAULT_REPLY_TIMEOUT;
use redismutex_core::protocol::failover::ERA;
use redismutex_core::protocol::failover::short_pause::SHORT_PAUSE;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::server::available;
use redismutex_testkit::{BEYOND_PATIENCE, LONG_LEASE, PATIENCE, Proxy, Server, eventually};
use std::thread;
use std::time::{Duration, Instant};

const HIDES_SNAPSHOT: &str = "does not report a loaded snapshot, so its pause is full";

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
fn restart_with_data_delays_a_try_and_keeps_held_locks() {
    let restart = |flavor, has_aof| {
        let server = Server::builder().flavor(flavor).persist(has_aof).start();
        // Redis 6 does not report the keys that it has loaded from a snapshot.
        let reports_data = has_aof || !server.version().starts_with("6.");
        let (holder, rival) = (connect(&server), connect(&server));
        let held = holder.acquire("held").unwrap();
        let mut extended = rival.acquire("free").unwrap();
        extended.extend(LONG_LEASE).unwrap();
        extended.release().unwrap();
        save(&server);
        server.restart();
        if !reports_data {
            return assert_full_pause(&rival, "free");
        }
        assert!(rival.try_until_answered("free").unwrap().is_some(), "{flavor:?}");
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
fn holder_without_a_guard_reports_a_lost_grant_or_extension_by_itself() {
    for (limit, loses_grant) in [(None, true), (None, false), (Some(2), false)] {
        let server = Server::start();
        let rival = connect(&server);
        let holder = connect(&server).with_expiry(PATIENCE);
        let holder = limit.map_or(holder.clone(), |limit| holder.clone().with_limit(limit));
        // The longer lease of another share must not hide the loss.
        let other = limit.map(|limit| connect(&server).with_limit(limit));
        other.inspect(|it| it.acquire("key").unwrap().leak());
        save(&server);
        let mut guard = holder.acquire("key").unwrap();
        if !loses_grant {
            save(&server);
            guard.extend(LONG_LEASE - Duration::from_secs(5)).unwrap();
        }
        guard.leak();
        server.restart();
        eventually(|| is_pause_full(&server));
        assert_full_pause(&rival, "free");
    }
}

/// A host that has vanished told no holder. One that accepts connections has a server that is only
/// busy, as with saving its data, and its exit will tell them all.
#[test]
fn silence_before_a_restart_makes_the_full_pause_unless_the_host_accepts_connections() {
    for is_host_up in [false, true] {
        let server = Server::start();
        if server.is_too_old(HIDES_SNAPSHOT) {
            return;
        }
        let rival =
            builder(server.bare_url()).reply_timeout(Duration::from_secs(1)).build().unwrap();
        assert!(rival.try_until_answered("free").unwrap().is_some());
        save(&server);
        if !is_host_up {
            server.admin().cmd(&["CONFIG", "SET", "port", "0"]);
        }
        let _frozen = server.pause();
        for _ in 0..3 {
            rival.try_acquire("free").unwrap_err();
        }
        server.restart();
        let outcome = rival.try_until_answered("other");
        assert_eq!(outcome.is_ok(), is_host_up, "{outcome:?}");
        assert_eq!(is_pause_full(&server), !is_host_up);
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

#[test]
fn slow_check_makes_the_pause_full_only_if_an_extension_is_lost() {
    let lease = Duration::from_secs(20);
    for (limit, is_lost) in [(None, false), (None, true), (Some(2), false), (Some(2), true)] {
        let server = Server::start();
        if server.is_too_old(HIDES_SNAPSHOT) {
            return;
        }
        let proxy = Proxy::start(server.address());
        let holder = builder(proxy.bare_url()).connect().unwrap().with_expiry(lease);
        let holder = limit.map_or(holder.clone(), |limit| holder.clone().with_limit(limit));
        let mut guard = holder.acquire("key").unwrap();
        save(&server);
        thread::sleep(Duration::from_millis(500));
        guard.extend(lease).unwrap();
        guard.leak();
        if !is_lost {
            save(&server);
        }
        let is_check =
            |words: &[Vec<u8>]| words[0] == b"EVAL" && words[1].starts_with(b"-- check_era");
        let delay = Action::DelayRequest(Duration::from_millis(400));
        proxy.rule(Rule::when(Matcher::test(is_check)).then(delay));
        server.restart();
        eventually(|| server.admin().exists(str::from_utf8(ERA).unwrap()));
        assert_eq!(is_pause_full(&server), is_lost, "{limit:?}");
    }
}

#[test]
fn short_pause_does_not_count_as_waiting() {
    let block_time = Duration::from_secs(4);
    let server = Server::builder().persist(true).start();
    server.admin().cmd(&["SET", "held", "by another program"]);
    let waits: [fn(RedisMutex) -> Result<(), Error>; 3] = [
        |it| it.acquire("held").map(drop),
        |it| it.with_limit(2).acquire("held").map(drop),
        |it| it.acquire_all(["free", "held"]).map(drop),
    ];
    let waiters = waits.map(|wait| (wait, connect(&server).with_block_time(block_time)));
    server.restart();
    let began = Instant::now();
    thread::scope(|scope| {
        for (number, (wait, mutex)) in waiters.into_iter().enumerate() {
            scope.spawn(move || {
                let error = wait(mutex).unwrap_err();
                assert!(matches!(error, Error::BlockTimeExceeded { .. }), "{number}: {error}");
                assert!(began.elapsed() > block_time + SHORT_PAUSE / 2, "{number}");
            });
        }
    });
}

#[test]
fn lock_that_another_program_has_deleted_is_no_lost_write() {
    let server = Server::start();
    if server.is_too_old(HIDES_SNAPSHOT) {
        return;
    }
    let mutex = connect(&server);
    mutex.acquire("key").unwrap().leak();
    server.admin().del("key");
    save(&server);
    server.restart();
    assert!(mutex.try_until_answered("key").unwrap().is_some());
}

/// The other client's release shortens the life of the grant record, which then expires.
#[test]
fn later_grant_vouches_for_a_lock_that_was_released_elsewhere() {
    let server = Server::start();
    if server.is_too_old(HIDES_SNAPSHOT) {
        return;
    }
    let mutex = connect(&server);
    mutex.acquire("given").unwrap().leak();
    let admin = server.admin();
    assert!(admin.keys_matching("*given*").iter().all(|key| admin.del(key)));
    mutex.acquire("key").unwrap().release().unwrap();
    save(&server);
    server.restart();
    assert!(mutex.try_until_answered("key").unwrap().is_some());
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
    assert!(connect(&server).try_acquire("key").unwrap().is_some());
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
fn longest_lease_makes_a_short_pause_full_for_all() {
    let server = Server::start();
    if server.is_too_old(HIDES_SNAPSHOT) {
        return;
    }
    let (plain, strict) = (connect(&server), crate::connect(server.url()));
    save(&server);
    server.restart();
    assert!(plain.try_until_answered("first").unwrap().is_some());
    assert_full_pause(&strict, "other");
    assert_full_pause(&plain, "other");
}

#[test]
fn flush_begins_a_pause_only_while_the_known_one_runs() {
    let server = Server::start();
    if server.is_too_old(HIDES_SNAPSHOT) {
        return;
    }
    let mutex = connect(&server);
    save(&server);
    server.restart();
    drop(mutex.acquire("key").unwrap());
    server.admin().flush_all();
    assert!(mutex.try_acquire("key").unwrap().is_some());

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
