//! `acknowledged_by`: a lease counts only once replicas have acknowledged it.

use crate::TryUntilAnswered;
use redismutex::blocking::{Builder, RedisMutex};
use redismutex::{Error, Once};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::server::Flavor;
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, RENEWED_LEASE, Server, eventually};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// Also the pause that a new primary makes.
const LEASE: Duration = RENEWED_LEASE;

fn builder(server: &Server) -> Builder {
    let builder = RedisMutex::builder(server.bare_url()).acknowledged_by(1);
    builder.expiry(LEASE).longest_lease(LEASE).block_time(PATIENCE)
}

#[test]
fn lease_is_at_a_replica_before_it_counts() {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    replica.wait_until_linked(&primary);
    let [mutex, other] = [(); 2].map(|()| builder(&primary).connect().unwrap());
    let has = |value: &str| replica.admin().get("key").as_deref() == Some(value);
    let guard = mutex.acquire("key").unwrap();
    assert!(has(guard.value()));
    thread::scope(|scope| {
        let next = scope.spawn(|| (other.acquire("key").unwrap(), Instant::now()));
        eventually(|| mutex.inspect("key").unwrap().waiting == 1);
        let released = Instant::now();
        guard.release().unwrap();
        let (next, acquired) = next.join().unwrap();
        assert!(has(next.value()), "also what a message brings");
        assert!(acquired - released < PATIENCE / 2);
        next.release().unwrap();
    });
}

/// After a failover the next host would run it again.
#[test]
fn end_of_a_run_counts_once_a_replica_knows_of_it() {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    replica.wait_until_linked(&primary);
    let mutex = builder(&primary).connect().unwrap();
    let begin = |key| match mutex.once(key, Duration::from_secs(9 * 365 * 24 * 3600)).unwrap() {
        Once::Run(turn) => turn,
        Once::Done { last, .. } => panic!("{last:?}"),
    };
    begin("first").finish(0).unwrap();
    let turn = begin("second");
    let _paused = replica.pause();
    let ended = turn.finish(0);
    assert!(matches!(ended, Err(Error::Unavailable { .. } | Error::Lost { .. })), "{ended:?}");
}

/// Somebody promotes the replica, and nobody tells the clients.
#[test]
fn old_primary_is_not_believed() {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    replica.wait_until_linked(&primary);
    let mutex = builder(&primary).connect().unwrap();
    let guard = mutex.acquire("key").unwrap();
    replica.promote();
    let error =
        mutex.clone().with_block_time(Duration::from_millis(500)).acquire("another").unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
    assert!(error.to_string().contains("0 of the 1 replicas"), "{error}");
    assert!(guard.lost_within(LEASE), "its renewals prove nothing");
    eventually(|| !primary.admin().exists("another"));
    // The new one waits for leases that it has not heard of.
    let new = builder(&replica).connect().unwrap();
    let error = new.try_acquire("key").unwrap_err();
    assert!(error.to_string().contains("replicas that acknowledged_by asks for follow"), "{error}");
}

#[test]
fn lease_longer_than_the_longest_is_relied_on_only_for_that_long() {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    replica.wait_until_linked(&primary);
    let mutex = builder(&primary).connect().unwrap();
    let mut guard = mutex.with_expiry(LEASE * 10).acquire("key").unwrap();
    assert!(guard.remaining() > LEASE * 5 && guard.lease().valid_for() < LEASE);
    guard.extend(LEASE * 100).unwrap();
    assert!(guard.remaining() > LEASE * 50 && guard.lease().valid_for() < LEASE);
    guard.release().unwrap();
}

#[test]
fn user_who_may_touch_the_lock_only_needs_replicas_too() {
    let server = Server::start();
    server.admin().acl_setuser("narrow", &["reset", "on", ">secret", "~key", "&*", "+@all"]);
    let url = format!("redis://narrow:secret@{}/0", server.address());
    let builder = RedisMutex::builder(url).acknowledged_by(1).expiry(LEASE);
    let mutex = builder.longest_lease(LEASE).connect().unwrap();
    // This user's scripts obey no pause, so the client first waits until the server is old.
    eventually(|| {
        mutex.try_acquire("key").unwrap_err().to_string().contains("0 of the 1 replicas")
    });
}

/// WAIT took as long as the client waited for its reply, so the server was called silent.
#[test]
fn missing_replicas_are_named_however_long_the_lease() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    proxy.delay_all(Duration::from_millis(40));
    let builder = RedisMutex::builder(proxy.bare_url()).acknowledged_by(1);
    let builder = builder.expiry(LEASE * 10).longest_lease(LEASE * 10);
    let error =
        || builder.clone().connect().unwrap().try_until_answered("key").unwrap_err().to_string();
    // A busy machine may be too slow now and then.
    let errors = [(); 5].map(|()| error());
    assert!(errors.iter().any(|it| it.contains("0 of the 1 replicas")), "{errors:?}");
}

/// A replica refuses WAIT with a plain ERR, which ended the wait like a mistake in the settings.
#[test]
fn acquire_goes_on_when_the_primary_is_demoted_before_wait() {
    let old = Server::start();
    let (new, proxy) = (Server::replica_of(&old), Proxy::start(old.address()));
    let builder = RedisMutex::builder(proxy.bare_url()).acknowledged_by(1).longest_lease(LEASE);
    let mutex = builder.expiry(LEASE).block_time(PATIENCE).connect().unwrap();
    mutex.acquire("before").unwrap().release().unwrap();
    let wait = proxy.rule(Rule::when(Matcher::command("WAIT")).first(1).then(Action::HoldRequest));
    let acquiring = thread::spawn(move || mutex.acquire("key").map(drop));
    eventually(|| wait.fired() == 1);
    old.failover_to(&new);
    proxy.turn_to(new.address());
    proxy.let_go();
    acquiring.join().unwrap().unwrap();
}

/// The start is repeated on a new connection, where WAIT succeeds at once unless the script writes.
#[test]
fn job_does_not_run_on_a_start_record_that_no_replica_has() {
    if Flavor::Valkey91.find_or_say("a start record that no replica has").is_none() {
        return;
    }
    let start = || Server::builder().flavor(Flavor::Valkey91);
    let primary = start().start();
    let replica = start().replica_of(&primary);
    let proxy = Proxy::start(primary.address());
    let builder = RedisMutex::builder(proxy.bare_url()).acknowledged_by(1);
    let lease = Duration::from_secs(1);
    let mutex = builder.expiry(lease).longest_lease(lease).block_time(PATIENCE).connect().unwrap();
    // Only the start of a run has both the key of the record and an owner token.
    let starts = || {
        Matcher::test(|words| match words {
            [_, _, _, _, last, token, ..] => last.ends_with(b":last") && !token.is_empty(),
            _ => false,
        })
    };
    proxy.rule(Rule::when(starts()).nth(1).then(Action::HoldRequest));
    let once = thread::spawn(move || mutex.once("key", Duration::from_secs(9 * 365 * 24 * 3600)));
    assert!(proxy.wait_for(&starts(), 1, PATIENCE * 2));
    let _paused = replica.pause();
    eventually(|| {
        proxy.let_go();
        primary.admin().exists("redismutex:{key}:last") || once.is_finished()
    });
    proxy.close_all();
    let once = once.join().unwrap();
    assert!(!matches!(once, Ok(Once::Run(_))), "{once:?}");
}

/// Since Redis 7.2, WAIT covers only the writes of its own connection.
#[test]
fn invalidation_of_a_deleted_result_waits_for_the_replica_too() {
    if Flavor::Valkey91.find_or_say("invalidation of a deleted result").is_none() {
        return;
    }
    let start = || Server::builder().flavor(Flavor::Valkey91);
    let primary = start().start();
    let replica = start().replica_of(&primary);
    let connect = || builder(&primary).longest_lease(LEASE / 6).block_time(LEASE / 6).connect();
    let clients = [(); 2].map(|()| connect().unwrap());
    // The first request of a connection follows a check that writes.
    eventually(|| clients.iter().all(|client| client.invalidate("other").is_ok()));
    eventually(|| clients[0].get_or_compute("key", LONG_LEASE, || "old").is_ok());
    replica.wait_until_caught_up(&primary);
    let _paused = replica.pause();
    for client in &clients {
        let error = client.invalidate("key").unwrap_err();
        assert!(matches!(error, Error::Unavailable { .. }), "{error}");
    }
}

/// A repeat on a new connection that wrote nothing would pass WAIT without any replica having the
/// record.
#[test]
fn repeated_start_and_end_of_a_run_write() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let last_call = Arc::new(Mutex::new(Vec::new()));
    let recorded = last_call.clone();
    let record = move |words: &[Vec<u8>]| {
        if words.iter().any(|word| word.ends_with(b":last")) {
            *recorded.lock().unwrap() = words.to_vec();
        }
        false
    };
    proxy.rule(Rule::when(Matcher::test(record)).then(Action::DropRequest));
    let admin = server.admin();
    let assert_repeat_writes = || {
        let changes = || admin.info("persistence", "rdb_changes_since_last_save");
        let record = || admin.get("redismutex:{key}:last").unwrap();
        let (changes_before, record_before) = (changes(), record());
        let words = last_call.lock().unwrap().clone();
        assert!(!admin.cmd(&words).is_error());
        assert_ne!(changes(), changes_before);
        assert_eq!(record(), record_before);
        assert!(admin.pttl("redismutex:{key}:last") > 0);
    };
    let mutex = RedisMutex::builder(proxy.url()).expiry(LONG_LEASE).connect().unwrap();
    let period = Duration::from_secs(9 * 365 * 24 * 3600);
    let Once::Run(turn) = mutex.once("key", period).unwrap() else { panic!("it has not run yet") };
    assert_repeat_writes();
    turn.finish(0).unwrap();
    assert_repeat_writes();
}

/// The lease is long enough already, and the grant record, which a renewal writes, is evicted.
#[test]
fn renewal_of_a_share_always_writes() {
    let server = Server::start();
    let admin = server.admin();
    let changes = || admin.info("persistence", "rdb_changes_since_last_save");
    let proxy = Proxy::start(server.address());
    let renewal = Arc::new(Mutex::new(Vec::new()));
    let recorded = renewal.clone();
    let record = move |words: &[Vec<u8>]| {
        *recorded.lock().unwrap() = words.to_vec();
        false
    };
    proxy.rule(Rule::when(Matcher::test(record)).then(Action::DropRequest));
    let readers = RedisMutex::builder(proxy.url()).expiry(LONG_LEASE).connect().unwrap().shared();
    let mut guards = Vec::new();
    for holders in 1..=2 {
        guards.push(readers.acquire("key").unwrap());
        guards.last_mut().unwrap().extend(LONG_LEASE * 2).unwrap();
        // Without its last arguments an extension is a renewal, here for one second.
        let mut words = renewal.lock().unwrap().clone();
        let token_at = words.iter().position(|word| word.starts_with(b"~share:")).unwrap();
        words.truncate(token_at + 3);
        words[token_at + 1] = b"1000".to_vec();
        assert_eq!(admin.cmd(&["DEL", "redismutex:{key}:grant"]).int(), Some(1));
        let before = changes();
        assert_eq!(admin.cmd(&words).int(), Some(1));
        assert_ne!(changes(), before, "{holders} holders");
    }
}

mod timed {
    use super::*;

    #[test]
    fn call_that_ends_before_its_wait_names_the_replicas() {
        let primary = Server::start();
        let replica = Server::replica_of(&primary);
        let url = primary.bare_url() + "?acknowledged_by=1&reply_timeout=300ms";
        let builder = RedisMutex::builder(url).expiry(LONG_LEASE).longest_lease(LEASE / 6);
        let mutex = builder.connect().unwrap();
        eventually(|| mutex.try_acquire("other").is_ok());
        let _paused = replica.pause();
        let error = mutex.try_acquire("key").unwrap_err();
        assert!(error.to_string().contains("replicas that acknowledged_by asks for"), "{error}");
    }

    /// Once the round trip is known, the last renewals of a lease get less time than WAIT takes.
    #[test]
    fn each_loss_names_the_stalled_replica() {
        let lease = Duration::from_millis(1500);
        let primary = Server::start();
        let replica = Server::replica_of(&primary);
        let mutex = builder(&primary).expiry(lease).longest_lease(lease).connect().unwrap();
        for key in ["first", "second"] {
            let guard = mutex.acquire(key).unwrap();
            // A renewal measures the round trip.
            thread::sleep(lease / 2);
            let _paused = replica.pause();
            assert!(guard.lost_within(PATIENCE));
            let loss = guard.lease().loss().unwrap();
            assert!(loss.to_string().contains("0 of the 1 replicas"), "{key}: {loss}");
        }
    }
}
