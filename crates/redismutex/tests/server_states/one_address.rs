//! A primary behind one address that is cut off from its replicas, or whose address moves.
//!
//! A paused replica is silent: its link stays open, and it acknowledges nothing.

use crate::support::{Bench, Kind, Mutex, ms, on_both_apis, readings};
use redismutex::Error;
use redismutex::unstable::pause::Primary;
use redismutex_core::DEFAULT_EXPIRY;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{
    Admin, LONG_LEASE, PATIENCE, RENEWED_LEASE, Server, eventually, random_key,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

on_both_apis! {
    two_silent_replicas_stop_locks_until_one_is_live
    lock_that_is_handed_on_in_a_stop_does_not_count
    only_silent_replica_stops_locks_while_new_connections_fail
    client_without_leases_follows_a_moved_address
    client_with_a_lease_stops_at_a_moved_address_until_that_has_ended
    reading_is_not_awaited_before_its_request
    reading_shares_a_write_with_its_request
    client_at_rest_sends_nothing
}

const CUT: &str = "redismutex:{0}:cut";
const CUT_OFF: &str = "locks are stopped: the primary is cut off from 2 replicas";
const MOVED: &str = "the address now leads to another primary";
/// The longest time for which a reading lasts.
const READING: Duration = Duration::from_millis(3100);
/// The time for which a new connection confirms the address.
const CONFIRMATION: Duration = Duration::from_millis(5100);

fn with_replicas<const COUNT: usize>(kind: Kind) -> (Bench, [Server; COUNT]) {
    let bench = Bench::new(kind);
    let replicas = [(); COUNT].map(|()| Server::replica_of(&bench.server));
    (bench, replicas)
}

/// A mutex behind the proxy, with a `reply_timeout` that no stall ends.
fn proxied(bench: &Bench) -> Mutex {
    Mutex::new(bench.kind, bench.proxy.url()).patient()
}

fn take_free_lock(mutex: &Mutex) -> Result<(), Error> {
    mutex.try_acquire(&random_key())?.expect("nobody has this key").release()
}

/// Returns the message, which has `words`.
#[track_caller]
fn assert_stopped(outcome: Result<(), Error>, words: &str) -> String {
    let error = outcome.expect_err("locks go on");
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
    assert!(error.retry_after().is_none() && error.to_string().contains(words), "{error}");
    error.to_string()
}

/// Waits until the primary lists `count` silent replicas, and every earlier reading has ended.
fn await_silence(admin: &Admin, count: usize) {
    let is_silent = |number| {
        let line = admin.info("replication", &format!("slave{number}")).unwrap_or_default();
        line.split(',')
            .any(|it| it.strip_prefix("lag=").is_some_and(|it| it.parse::<u8>().unwrap() > 3))
    };
    eventually(|| (0..count).all(is_silent));
}

/// Lets the primary drop its silent replicas, which by default takes a minute.
fn drop_silent_replicas(admin: &Admin) {
    admin.config_set("repl-timeout", "1");
    eventually(|| admin.info("replication", "connected_slaves").unwrap() == "0");
}

fn two_silent_replicas_stop_locks_until_one_is_live(kind: Kind) {
    let (bench, replicas) = with_replicas::<2>(kind);
    let mutex = bench.direct();
    let long = mutex.acquire("long").unwrap();
    let renewed = mutex.clone().expiry(RENEWED_LEASE).acquire("renewed").unwrap();
    let [first, _second] = replicas.each_ref().map(Server::pause);
    await_silence(&bench.admin, 2);

    let message = assert_stopped(take_free_lock(&mutex), CUT_OFF);
    for way_out in
        ["any replica", "by themselves in ", "`redismutex pause --end`", "acknowledged_by=0"]
    {
        assert!(message.contains(way_out), "{message}");
    }
    assert_eq!(bench.admin.get(CUT), Some(format!("{} 2", bench.server.history())));
    assert!((3_000_000..=3_600_000).contains(&bench.admin.pttl(CUT)));
    assert!(mutex.try_acquire("long").unwrap().is_none(), "a held lock is busy");
    long.release().unwrap();
    assert!(!bench.admin.exists("long"));
    assert!(renewed.lost_within(PATIENCE), "its renewals count");

    first.resume();
    mutex.acquire("long").unwrap().release().unwrap();
    assert!(!bench.admin.exists(CUT));
}

fn lock_that_is_handed_on_in_a_stop_does_not_count(kind: Kind) {
    let (bench, replicas) = with_replicas::<2>(kind);
    let guard = bench.direct().acquire("key").unwrap();
    let waiter = bench.direct().acquiring("key");
    bench.queued("key", 1);
    let silence = replicas.each_ref().map(Server::pause);
    await_silence(&bench.admin, 2);
    guard.release().unwrap();
    sleep(ms(1000));
    assert!(!waiter.is_over());
    drop(silence);
    waiter.end().0.unwrap().release().unwrap();
}

#[test]
fn new_client_is_stopped_after_the_primary_has_dropped_its_replicas() {
    let (bench, replicas) = with_replicas::<2>(Kind::Blocking);
    let _silence = replicas.each_ref().map(Server::pause);
    await_silence(&bench.admin, 2);
    assert_stopped(take_free_lock(&bench.direct()), CUT_OFF);
    drop_silent_replicas(&bench.admin);
    assert_stopped(take_free_lock(&bench.direct()), CUT_OFF);
}

#[test]
fn running_client_remembers_an_evicted_record_until_an_operator_ends_the_stop() {
    let (bench, replicas) = with_replicas::<2>(Kind::Blocking);
    let (mutex, _silence) = (bench.direct(), replicas.each_ref().map(Server::pause));
    await_silence(&bench.admin, 2);
    for _ in 0..2 {
        assert_stopped(take_free_lock(&mutex), CUT_OFF);
        assert!(bench.admin.del(CUT), "it is stored again while the replicas are listed");
    }
    drop_silent_replicas(&bench.admin);
    bench.admin.del(CUT);
    assert_stopped(take_free_lock(&mutex), CUT_OFF);

    let operator = crate::builder(bench.server.url()).connect().unwrap();
    Primary::all(&operator, None).unwrap()[0].end_stop().unwrap();
    take_free_lock(&mutex).unwrap();
}

/// No client locks while the replicas are back, so none deletes the operator's record.
#[test]
fn ending_a_stop_does_not_end_the_next_one() {
    let (bench, replicas) = with_replicas::<2>(Kind::Blocking);
    let silence = replicas.each_ref().map(Server::pause);
    await_silence(&bench.admin, 2);
    let operator = crate::builder(bench.server.url()).connect().unwrap();
    Primary::all(&operator, None).unwrap()[0].end_stop().unwrap();
    take_free_lock(&bench.direct()).unwrap();
    drop(silence);
    sleep(READING);
    replicas.iter().for_each(|replica| replica.wait_until_caught_up(&bench.server));

    let _silence = replicas.each_ref().map(Server::pause);
    await_silence(&bench.admin, 2);
    assert_stopped(take_free_lock(&bench.direct()), CUT_OFF);
}

#[cfg(feature = "tracing")]
#[test]
fn user_without_the_cut_record_gets_locks_a_warning_and_the_stop() {
    crate::warnings::collect();
    let (bench, replicas) = with_replicas::<2>(Kind::Blocking);
    let keys = ["~app:*", "~redismutex:{app:*", "~redismutex:{0}:era", "~redismutex:{0}:lineage"];
    bench.admin.acl_setuser("app", &[&["on", ">secret", "&*", "+@all"][..], &keys].concat());
    let url = bench.server.url().replacen("://", "://app:secret@", 1);
    let mutex = Mutex::new(bench.kind, url).patient();
    let lock = |key: &str| mutex.try_acquire(key).map(|guard| guard.unwrap().release().unwrap());
    lock("app:1").unwrap();
    // A new connection tries the script again.
    bench.admin.kill_clients();
    mutex.acquire("app:2").unwrap().release().unwrap();

    let silence = replicas.each_ref().map(Server::pause);
    await_silence(&bench.admin, 2);
    let message = assert_stopped(lock("app:3"), CUT_OFF);
    assert!(message.contains(&format!("~{CUT}")), "{message}");
    drop_silent_replicas(&bench.admin);
    assert_stopped(lock("app:4"), CUT_OFF);
    assert!(!bench.admin.exists(CUT));
    crate::warnings::assert_warned_once(bench.server.port(), &format!("keeps {CUT} is refused"));
    bench.admin.config_set("repl-timeout", "60");
    drop(silence);
    mutex.acquire("app:5").unwrap().release().unwrap();
}

#[test]
fn explicit_settings_turn_the_stop_and_the_readings_off() {
    let (bench, replicas) = with_replicas::<2>(Kind::Blocking);
    let mutexes = ["acknowledged_by=0", "after_restart=grant_at_once"].map(|setting| {
        Mutex::new(bench.kind, format!("{}&{setting}", bench.proxy.url())).patient()
    });
    mutexes.iter().for_each(|mutex| take_free_lock(mutex).unwrap());
    bench.proxy.clear_log();
    let _silence = replicas.each_ref().map(Server::pause);
    await_silence(&bench.admin, 2);
    assert_stopped(take_free_lock(&bench.direct()), CUT_OFF);
    mutexes.iter().for_each(|mutex| take_free_lock(mutex).unwrap());
    assert_eq!(bench.proxy.requests_matching(&readings()), 0);
}

/// A backup replicates without naming a port, and never acknowledges.
#[test]
fn backups_are_no_replicas() {
    let bench = Bench::new(Kind::Blocking);
    let mutex = proxied(&bench);
    take_free_lock(&mutex).unwrap();
    let backups = [(); 2].map(|()| bench.server.admin());
    backups.iter().for_each(|backup| backup.send(&["PSYNC", "?", "-1"]).unwrap());
    await_silence(&bench.admin, 2);
    // So that a question would fail, and stop locks.
    bench.proxy.refuse();
    for mutex in [&mutex, &mutex, &bench.direct()] {
        take_free_lock(mutex).unwrap();
    }
    assert!(!bench.admin.exists(CUT));
}

fn only_silent_replica_stops_locks_while_new_connections_fail(kind: Kind) {
    let (bench, [replica]) = with_replicas(kind);
    let mutex = proxied(&bench);
    take_free_lock(&mutex).unwrap();
    let _silence = replica.pause();
    bench.proxy.refuse();
    sleep(CONFIRMATION);
    await_silence(&bench.admin, 1);
    assert_stopped(take_free_lock(&mutex), "no new connection confirms");
    bench.proxy.heal();
    mutex.acquire("key").unwrap().release().unwrap();
}

#[test]
fn question_fetches_no_login_until_the_last_one_is_refused() {
    let (bench, [replica]) = with_replicas(Kind::Blocking);
    let fetches = Arc::new(AtomicUsize::new(0));
    let counted = fetches.clone();
    let ask = move || {
        let number = counted.fetch_add(1, Ordering::SeqCst);
        Ok((Some("app".into()), Some(format!("token-{number}"))))
    };
    bench.admin.acl_setuser("app", &["on", ">token-0", "~*", "&*", "+@all"]);
    let builder = crate::builder(bench.server.url()).expiry(LONG_LEASE).credentials(ask);
    let mutex = builder.connect().unwrap();
    let fetches_after_question = || {
        let connections = || bench.admin.info("stats", "total_connections_received");
        sleep(CONFIRMATION);
        let before = connections();
        mutex.acquire("key").unwrap().release().unwrap();
        assert_ne!(connections(), before, "no question was asked");
        fetches.load(Ordering::SeqCst)
    };
    let _silence = replica.pause();
    await_silence(&bench.admin, 1);
    assert_eq!(fetches_after_question(), 1);
    bench.admin.acl_setuser("app", &["resetpass", ">token-1"]);
    assert_eq!(fetches_after_question(), 2);
}

/// Moves the address while the former primary runs on, and its connections stay open. Returns the
/// first refusal of a free lock.
fn move_address(bench: &Bench, replica: &Server, mutex: &Mutex) -> Result<(), Error> {
    replica.promote();
    bench.proxy.turn_to(replica.address());
    sleep(CONFIRMATION);
    let begun = Instant::now();
    let mut outcome = take_free_lock(mutex);
    if outcome.is_ok() {
        // On a busy machine, the answer may come later than a reply waits for it.
        assert!(begun.elapsed() >= ms(1000), "the former primary has granted a lock");
        eventually(|| {
            outcome = take_free_lock(mutex);
            outcome.is_err()
        });
    }
    outcome
}

/// Only the promoted server has a pause.
#[track_caller]
fn assert_at_the_new_primary(outcome: Result<(), Error>) {
    let error = outcome.expect_err("the former primary has granted a lock");
    assert!(error.retry_after().is_some(), "{error}");
}

fn client_without_leases_follows_a_moved_address(kind: Kind) {
    let (bench, [replica]) = with_replicas(kind);
    let mutex = proxied(&bench);
    take_free_lock(&mutex).unwrap();
    assert_at_the_new_primary(move_address(&bench, &replica, &mutex));
}

fn client_with_a_lease_stops_at_a_moved_address_until_that_has_ended(kind: Kind) {
    let (bench, [replica]) = with_replicas(kind);
    let mutex = proxied(&bench);
    let guard = mutex.acquire("key").unwrap();
    let renewed = mutex.clone().expiry(RENEWED_LEASE).acquire("renewed").unwrap();
    // The first renewal opens a second connection, which has to lead to the former primary too.
    (0..2).for_each(|_| renewed.await_renewal());
    assert_stopped(move_address(&bench, &replica, &mutex), MOVED);
    assert!(renewed.lost_within(PATIENCE / 2), "its renewals count");
    guard.release().unwrap();
    assert!(!bench.admin.exists("key"));
    assert_at_the_new_primary(take_free_lock(&mutex));
}

#[test]
fn holder_follows_the_address_when_its_replaced_primary_is_demoted() {
    let (bench, [replica]) = with_replicas(Kind::Blocking);
    let mutex = proxied(&bench);
    let _guard = mutex.acquire("key").unwrap();
    assert_stopped(move_address(&bench, &replica, &mutex), MOVED);
    bench.server.follow(&replica);
    // After some seconds, the client may have left without a refusal of this call.
    let first = take_free_lock(&mutex).unwrap_err();
    assert!(first.to_string().contains("READONLY") || first.retry_after().is_some(), "{first}");
    assert_at_the_new_primary(take_free_lock(&mutex));
}

/// The restarted primary lists no replica, so only the client knows that one is missing.
#[test]
fn client_follows_the_address_from_a_primary_that_has_restarted() {
    let (bench, [replica]) = with_replicas(Kind::Blocking);
    let mutex = proxied(&bench).expiry(RENEWED_LEASE);
    take_free_lock(&mutex).unwrap();
    replica.promote();
    bench.server.restart();
    eventually(|| take_free_lock(&mutex).is_ok());
    assert_at_the_new_primary(move_address(&bench, &replica, &mutex));
}

/// A first renewal opens the second connection. So does an operator's read, at a chosen time.
#[test]
fn second_connection_does_not_take_a_holder_from_a_replaced_primary() {
    let (bench, [replica]) = with_replicas(Kind::Blocking);
    let mutex = crate::builder(bench.proxy.url()).expiry(LONG_LEASE).connect().unwrap();
    let take = || mutex.try_acquire(random_key())?.expect("nobody has this key").release();
    let _guard = mutex.acquire("key").unwrap();
    replica.promote();
    bench.proxy.turn_to(replica.address());
    eventually(|| take().is_err());
    assert_stopped(Primary::all(&mutex, None).unwrap()[0].status().map(drop), MOVED);
    assert_stopped(take(), MOVED);
}

fn reading_is_not_awaited_before_its_request(kind: Kind) {
    let (bench, [_replica]) = with_replicas(kind);
    let mutex = proxied(&bench);
    take_free_lock(&mutex).unwrap();
    mutex.acquire("key").unwrap().release().unwrap();
    bench.admin.settle_raises();
    sleep(READING);
    bench.proxy.clear_log();
    let connections = bench.proxy.connections();
    let held = bench.proxy.rule(Rule::when(readings()).first(1).then(Action::HoldReply));
    let (begun, acquiring) = (Instant::now(), mutex.acquiring("key"));
    assert!(held.wait_fired(PATIENCE));
    let acquire = Matcher::test(|args| args.iter().any(|arg| arg == b"key"));
    assert!(bench.proxy.wait_for(&acquire, 1, PATIENCE / 2));
    bench.proxy.let_go();
    acquiring.end().0.unwrap().release().unwrap();
    (0..10).for_each(|_| take_free_lock(&mutex).unwrap());
    // A stall can silence the replica, and the client then asks the address.
    if bench.proxy.connections() == connections {
        assert_eq!(bench.requests_besides_readings(begun), 22);
    }
}

/// No replica is connected, because the server would count its acknowledgements among the reads.
fn reading_shares_a_write_with_its_request(kind: Kind) {
    let (with_backlog, [replica]) = with_replicas(kind);
    replica.kill9();
    eventually(|| with_backlog.admin.info("replication", "connected_slaves").unwrap() == "0");
    let benches = [(Bench::new(kind), "info"), (with_backlog, "eval")];
    let mutexes = benches.each_ref().map(|(bench, _)| bench.direct().expiry(DEFAULT_EXPIRY));
    mutexes.iter().for_each(|mutex| take_free_lock(mutex).unwrap());
    sleep(READING);
    for ((Bench { admin, .. }, reading), mutex) in benches.iter().zip(&mutexes) {
        let reads =
            || admin.info("stats", "total_reads_processed").unwrap().parse::<u64>().unwrap();
        admin.cmd(&["CONFIG", "RESETSTAT"]);
        let before = reads();
        let _guard = mutex.acquire("key").unwrap();
        assert_eq!(reads() - before, 2, "the acquire, and this test's INFO");
        let own_infos = if *reading == "info" { 2 } else { 0 };
        assert_eq!(admin.calls(reading), Some(own_infos + 1), "{reading}");
    }
}

fn client_at_rest_sends_nothing(kind: Kind) {
    let (bench, [lost]) = with_replicas(kind);
    let mutex = proxied(&bench);
    take_free_lock(&mutex).unwrap();
    lost.kill9();
    // The client notices the loss, and asks the address once.
    sleep(CONFIRMATION);
    let connections = bench.proxy.connections();
    take_free_lock(&mutex).unwrap();
    let traffic = || (bench.proxy.requests(), bench.proxy.connections());
    sleep(ms(500));
    let before = traffic();
    assert_eq!(before.1, connections + 1);
    sleep(CONFIRMATION);
    assert_eq!(traffic(), before);
}

#[cfg(feature = "tracing")]
#[test]
fn user_without_the_hash_of_leases_gets_long_locks_and_one_warning() {
    crate::warnings::collect();
    let server = Server::start();
    let keys = ["~app:*", "~redismutex:{app:*", "~redismutex:{0}:era", "~redismutex:{0}:lineage"];
    server.admin().acl_setuser("app", &[&["on", ">secret", "&*", "+@all"][..], &keys].concat());
    let url = server.url().replacen("://", "://app:secret@", 1);
    let mutex = Mutex::new(Kind::Blocking, url).patient().expiry(Duration::from_secs(30));
    for key in ["app:1", "app:other"] {
        mutex.acquire(key).unwrap().release().unwrap();
    }
    crate::warnings::assert_warned_once(server.port(), "allow this user ~redismutex:{0}:leases");
}

/// The primary answers every waiting reading before it reads its replicas' acknowledgements.
#[test]
fn stall_of_a_primary_with_healthy_replicas_refuses_no_try() {
    let (bench, _replicas) = with_replicas::<2>(Kind::Blocking);
    let mutex = bench.direct().patient().expiry(DEFAULT_EXPIRY);
    take_free_lock(&mutex).unwrap();
    std::thread::scope(|scope| {
        let stall = bench.server.pause();
        for _ in 0..15 {
            scope.spawn(|| take_free_lock(&mutex).unwrap());
            sleep(ms(300));
        }
        drop(stall);
    });
}

#[test]
fn first_try_after_the_end_of_a_stop_gets_its_lock() {
    let (bench, replicas) = with_replicas::<2>(Kind::Blocking);
    let mutex = bench.direct().patient().expiry(DEFAULT_EXPIRY);
    let _silence = replicas.each_ref().map(Server::pause);
    await_silence(&bench.admin, 2);
    assert_stopped(take_free_lock(&mutex), CUT_OFF);
    // The next try comes with a question, while the reading before it still lasts.
    sleep(CONFIRMATION - ms(1500));
    assert_stopped(take_free_lock(&mutex), CUT_OFF);
    bench.admin.cmd(&["SET", CUT, &format!("{} ended", bench.server.history()), "PX", "3600000"]);
    sleep(ms(1500));
    take_free_lock(&mutex).unwrap();
}
