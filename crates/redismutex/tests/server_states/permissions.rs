//! Users with restricted ACLs, and keys that hold values of another type.

use crate::support::{Bench, Kind, Mutex, ms, on_both_apis};
use redismutex::Error;
use redismutex_testkit::{
    BEYOND_PATIENCE, Flavor, LONG_LEASE, PATIENCE, RENEWED_LEASE, Server, eventually, next_renewal,
};
use std::thread;
use std::time::Instant;

on_both_apis! {
    without_scripts_valkey_locks_all_the_same
    without_scripts_a_lock_survives_new_connections
    without_scripts_and_without_a_safe_release_nothing_is_taken
    keys_out_of_bounds_are_named
    lock_works_when_only_its_own_key_is_allowed
    lock_whose_companions_are_denied_leaves_the_others_their_queue
    without_channels_waiters_poll_and_keep_their_order
    holder_without_channels_lets_the_next_have_it
    if_scripts_cannot_publish_waiters_poll_with_one_warning
    wrong_password_is_told_at_once
    missing_password_is_told_at_once
    key_that_is_no_lock_is_told_and_left_alone
    key_that_becomes_something_else_is_a_loss
    password_that_is_made_right_is_taken
}

/// A mutex of a user who may do only this.
fn user(bench: &Bench, rules: &[&str]) -> Mutex {
    bench.admin.acl_setuser("app", &[&["reset", "on", ">secret"], rules].concat());
    Mutex::new(bench.kind, format!("redis://app:secret@{}/0", bench.server.address()))
        .expiry(LONG_LEASE)
        .block(PATIENCE)
}

fn refusal(mutex: &Mutex, key: &str) -> String {
    let begun = Instant::now();
    let error = mutex.clone().block(PATIENCE).acquire(key).err().unwrap();
    assert!(matches!(error, Error::Denied { .. } | Error::Config { .. }), "{error:?}");
    assert!(begun.elapsed() < PATIENCE, "it is not waited for what does not pass");
    error.to_string()
}

const NO_SCRIPTS: [&str; 4] = ["~*", "&*", "+@all", "-@scripting"];

fn without_scripts_valkey_locks_all_the_same(kind: Kind) {
    if Flavor::Valkey91.find_or_say("without_scripts_valkey_locks_all_the_same").is_none() {
        return;
    }
    let bench = Bench::on(kind, Server::builder().flavor(Flavor::Valkey91).start());
    let mutex = user(&bench, &NO_SCRIPTS).expiry(RENEWED_LEASE).delay(ms(100));
    let mut guard = mutex.acquire("k").unwrap();
    assert_eq!(guard.fence(), None, "there is nothing to count with");
    let old = bench.admin.cmd(&["SET", "k", "old", "NX", "PX", "60000"]);
    assert_eq!(old.text(), None, "clients of another kind are kept out");
    let outcome = mutex.clone().block(ms(300)).acquire("k").map(drop);
    assert!(matches!(outcome, Err(Error::BlockTimeExceeded { .. })), "{outcome:?}");
    eventually(next_renewal(|| guard.remaining()));
    assert_eq!(bench.admin.get("k").as_deref(), Some(guard.value()));
    guard.extend(BEYOND_PATIENCE).unwrap();
    let waiter = mutex.acquiring("k");
    thread::sleep(ms(300));
    assert!(!waiter.is_over());
    let released = Instant::now();
    guard.release().unwrap();
    let (mut guard, wait) = waiter.guard_after(released);
    assert!(wait < PATIENCE / 2, "{wait:?}: it polls");
    guard.extend(BEYOND_PATIENCE).unwrap();
    assert!(bench.admin.pttl("k") > 500_000);
    bench.admin.cmd(&["SET", "k", "other", "PX", "60000"]);
    let outcome = guard.release();
    assert!(matches!(outcome, Err(Error::Lost { .. })), "{outcome:?}");
    assert_eq!(bench.admin.get("k").as_deref(), Some("other"));
}

fn without_scripts_a_lock_survives_new_connections(kind: Kind) {
    if Flavor::Valkey91.find_or_say("without_scripts_a_lock_survives_new_connections").is_none() {
        return;
    }
    let bench = Bench::on(kind, Server::builder().flavor(Flavor::Valkey91).start());
    let mutex = user(&bench, &NO_SCRIPTS).expiry(RENEWED_LEASE);
    let guard = mutex.acquire("k").unwrap();
    // What a connection can do has to be found out anew on each.
    for _ in 0..2 {
        bench.admin.kill_clients();
        eventually(next_renewal(|| guard.remaining()));
    }
    bench.admin.kill_clients();
    guard.release().unwrap();
    assert!(!bench.admin.exists("k"));
    let mutex = mutex.expiry(BEYOND_PATIENCE);
    let dropped = mutex.acquire("k").unwrap();
    bench.admin.kill_clients();
    drop(dropped);
    eventually(|| !bench.admin.exists("k"));
}

fn without_scripts_and_without_a_safe_release_nothing_is_taken(kind: Kind) {
    let name = "without_scripts_and_without_a_safe_release_nothing_is_taken";
    if Flavor::Redis70.find_or_say(name).is_none() {
        return;
    }
    let bench = Bench::on(kind, Server::builder().flavor(Flavor::Redis70).start());
    let mutex = user(&bench, &NO_SCRIPTS);
    let message = refusal(&mutex, "k");
    assert!(message.contains("+@scripting"), "{message}");
    assert_eq!(bench.admin.keys_matching("*"), Vec::<String>::new());
    // The same mutex, once the user may.
    bench.admin.acl_setuser("app", &["+@scripting"]);
    let guard = mutex.acquire("k").unwrap();
    assert!(guard.fence().is_some());
    guard.release().unwrap();
}

/// Without the companion keys there is no queue, but a lock and its fence all the same.
fn lock_works_when_only_its_own_key_is_allowed(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = user(&bench, &["~k", "&*", "+@all"]);
    let guard = mutex.acquire("k").unwrap();
    assert!(guard.fence().is_some());
    assert!(matches!(
        mutex.clone().block(ms(300)).acquire("k"),
        Err(Error::BlockTimeExceeded { .. })
    ));
    assert_eq!(bench.admin.keys_matching("*"), ["k"]);
    guard.release().unwrap();
    mutex.acquire("k").unwrap().release().unwrap();
}

/// A key with a hash tag has its companions under that tag.
fn lock_whose_companions_are_denied_leaves_the_others_their_queue(kind: Kind) {
    let bench = Bench::new(kind);
    let rules = ["~app:*", "~redismutex:{app:*", "~redismutex:{0}:era", "&*", "+@all"];
    let mutex = user(&bench, &rules);
    for _ in 0..2 {
        mutex.acquire("app:{user7}").unwrap().release().unwrap();
    }
    let guard = mutex.acquire("app:1").unwrap();
    let waiter = mutex.acquiring("app:1");
    bench.queued("app:1", 1);
    let released = Instant::now();
    guard.release().unwrap();
    waiter.guard_after(released).0.release().unwrap();
}

fn keys_out_of_bounds_are_named(kind: Kind) {
    if Flavor::Redis70.find_or_say("keys_out_of_bounds_are_named").is_none() {
        return;
    }
    let bench = Bench::on(kind, Server::builder().flavor(Flavor::Redis70).start());
    for patterns in [["~other:*", "~none"], ["~redismutex:*", "~none"]] {
        let mutex = user(&bench, &[&patterns[..], &["&*", "+@all"]].concat());
        let message = refusal(&mutex, "k");
        assert!(message.contains("redismutex:{"), "{patterns:?}: {message}");
        assert!(bench.admin.keys_matching("*").iter().all(|key| key == "redismutex:{0}:leases"));
    }
    let mutex = user(&bench, &["~k*", "~redismutex:*", "&*", "+@all"]);
    mutex.acquire("k").unwrap().release().unwrap();
}

fn without_channels_waiters_poll_and_keep_their_order(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = user(&bench, &["~*", "resetchannels", "+@all"]).delay(ms(500));
    let mut guard = mutex.acquire("k").unwrap();
    assert!(guard.fence().is_some());
    let mut waiters = Vec::new();
    for count in 1..=3 {
        waiters.push(mutex.acquiring("k"));
        bench.queued("k", count);
    }
    let mut rest = waiters.into_iter();
    while let Some(first) = rest.next() {
        let fence = guard.fence();
        let released = Instant::now();
        guard.release().unwrap();
        let (next, wait) = first.guard_after(released);
        assert!(wait < PATIENCE / 2, "{wait:?}: it polls");
        assert!(rest.as_slice().iter().all(|later| !later.is_over()), "first come, first served");
        assert!(next.fence() > fence);
        guard = next;
    }
    guard.release().unwrap();
    assert!(!bench.admin.exists("k"));
}

/// The subscription stands, as on a sharded service that refuses channels outside the key's slot.
fn if_scripts_cannot_publish_waiters_poll_with_one_warning(kind: Kind) {
    crate::warnings::collect();
    let bench = Bench::new(kind);
    let mutex = user(&bench, &["~*", "&*", "+@all", "-publish"]).block(BEYOND_PATIENCE);
    let mut guard = mutex.acquire("k").unwrap();
    for _ in 0..2 {
        let waiter = mutex.acquiring("k");
        bench.queued("k", 1);
        // Every waiter asks once more soon after it has queued.
        thread::sleep(ms(1000));
        let released = Instant::now();
        guard.release().unwrap();
        let wait;
        (guard, wait) = waiter.guard_after(released);
        assert!(wait < PATIENCE, "{wait:?}");
    }
    crate::warnings::assert_warned_once(bench.server.port(), "waiters poll");
}

fn holder_without_channels_lets_the_next_have_it(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = user(&bench, &["~*", "resetchannels", "+@all"]).expiry(RENEWED_LEASE);
    let guard = mutex.acquire("k").unwrap();
    let waiter = bench.direct().block(PATIENCE).acquiring("k");
    bench.queued("k", 1);
    let released = Instant::now();
    guard.release().unwrap();
    let (guard, wait) = waiter.guard_after(released);
    // The holder may not tell it: then it finds out when the lease would have ended.
    assert!(wait < PATIENCE / 2, "{wait:?}");
    guard.release().unwrap();
}

fn wrong_password_is_told_at_once(kind: Kind) {
    let bench = Bench::new(kind);
    bench.admin.acl_setuser("app", &["on", ">secret", "~*", "&*", "+@all"]);
    let url = format!("redis://app:wrong@{}/0", bench.server.address());
    let message = refusal(&Mutex::new(kind, url), "k");
    assert!(message.contains("login in the URL"), "{message}");
    assert!(!message.contains("wrong@"), "the password is nobody's business: {message}");
}

fn missing_password_is_told_at_once(kind: Kind) {
    let bench = Bench::new(kind);
    bench.admin.config_set("requirepass", "secret");
    let message = refusal(&bench.direct(), "k");
    assert!(message.contains("login in the URL"), "{message}");
}

fn password_that_is_made_right_is_taken(kind: Kind) {
    let bench = Bench::new(kind);
    let mutex = user(&bench, &["~*", "&*", "+@all"]);
    bench.admin.acl_setuser("app", &["resetpass", ">changed"]);
    refusal(&mutex, "k");
    bench.admin.acl_setuser("app", &["resetpass", ">secret"]);
    // The last failure is told for a moment longer.
    thread::sleep(ms(150));
    mutex.acquire("k").unwrap().release().unwrap();
}

fn key_that_is_no_lock_is_told_and_left_alone(kind: Kind) {
    let bench = Bench::new(kind);
    bench.admin.cmd(&["LPUSH", "k", "a", "b"]);
    let mutex = bench.direct();
    let message = refusal(&mutex, "k");
    assert!(message.contains("another key"), "{message}");
    assert_eq!(bench.admin.cmd(&["LLEN", "k"]).int(), Some(2));
    bench.admin.del("k");
    mutex.acquire("k").unwrap().release().unwrap();
}

fn key_that_becomes_something_else_is_a_loss(kind: Kind) {
    let bench = Bench::new(kind);
    let guard = bench.direct().expiry(RENEWED_LEASE).acquire("k").unwrap();
    bench.admin.del("k");
    bench.admin.cmd(&["LPUSH", "k", "a"]);
    assert!(guard.lost_within(PATIENCE));
    let outcome = guard.release();
    assert!(matches!(outcome, Err(Error::Lost { .. })), "{outcome:?}");
    assert_eq!(bench.admin.cmd(&["LLEN", "k"]).int(), Some(1));
}

#[test]
fn refusal_of_the_era_record_is_remembered_by_reads() {
    let server = Server::start();
    let admin = server.admin();
    admin.acl_setuser("reader", &["on", ">secret", "~k", "~redismutex:{k}*", "+@all"]);
    let sentinel = redismutex_testkit::ManualSentinel::start(server.address());
    let url = sentinel.url().replace("://", "://reader:secret@");
    let mutex = redismutex::blocking::RedisMutex::connect(url).unwrap();
    let denials = || admin.info("errorstats", "errorstat_NOPERM");
    mutex.inspect("k").unwrap();
    let before = denials();
    mutex.inspect("k").unwrap();
    assert!(before.is_some() && denials() == before, "{before:?}");
}
