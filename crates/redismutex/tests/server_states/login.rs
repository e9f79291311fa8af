//! A client logs in as the user in its URL or fails. It never falls back to another user.

use crate::support::{self, Bench, Kind, on_both_apis};
use redismutex::Error;
use redismutex_testkit::{RENEWED_LEASE, eventually, next_renewal};
use std::sync::{Arc, Mutex};
use std::thread;

on_both_apis! {
    user_without_password_is_not_the_default_user
    user_without_password_logs_in_where_none_is_needed
    user_in_the_parameters_is_the_one_who_logs_in
}

fn url(bench: &Bench, who: &str, parameters: &str) -> String {
    format!("redis://{who}{}/0{parameters}", bench.server.address())
}

#[test]
fn lasting_refusal_keeps_the_connections_that_cannot_be_replaced() {
    let bench = Bench::new(Kind::Blocking);
    bench.admin.acl_setuser("app", &["on", ">old", "~*", "&*", "+@all"]);
    let mutex = crate::builder(url(&bench, "app:old@", "")).connect().unwrap();
    let held = mutex.acquire("held").unwrap();
    // A change of the password closes no connection.
    bench.admin.acl_setuser("app", &["resetpass", ">new"]);
    bench.admin.cmd(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    eventually(|| {
        assert!(mutex.try_acquire("other").is_err());
        bench.admin.info("errorstats", "errorstat_WRONGPASS").is_some()
    });
    bench.admin.cmd(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    held.release().unwrap();
    mutex.acquire("other").unwrap().release().unwrap();
}

fn user_without_password_is_not_the_default_user(kind: Kind) {
    let bench = Bench::new(kind);
    bench.admin.acl_setuser("app", &["on", ">secret", "~*", "&*", "+@all"]);
    let outcome = support::Mutex::new(kind, url(&bench, "app@", "")).acquire("k").map(drop);
    assert!(matches!(outcome, Err(Error::Denied { .. })), "{outcome:?}");
}

fn user_without_password_logs_in_where_none_is_needed(kind: Kind) {
    let bench = Bench::new(kind);
    bench.admin.acl_setuser("app", &["on", "nopass", "~*app:*", "&*", "+@all"]);
    let mutex = support::Mutex::new(kind, url(&bench, "app@", ""));
    mutex.acquire("app:k").unwrap().release().unwrap();
    let outcome = mutex.acquire("other").map(drop);
    assert!(matches!(outcome, Err(Error::Denied { .. })), "as app: {outcome:?}");
}

fn user_in_the_parameters_is_the_one_who_logs_in(kind: Kind) {
    let bench = Bench::new(kind);
    bench.admin.acl_setuser("me@corp", &["on", ">s&t", "~*app:*", "&*", "+@all"]);
    for (who, parameters) in [
        ("", "?username=me%40corp&password=s%26t"),
        (":s&t@", "?username=me%40corp"),
        ("me%40corp:s%26t@", "?socket_timeout=5"),
    ] {
        let mutex = support::Mutex::new(kind, url(&bench, who, parameters));
        mutex.acquire("app:k").unwrap().release().unwrap();
        assert!(mutex.acquire("other").is_err(), "as me@corp: {parameters}");
    }
}

/// The server has the new password for a while before we do.
#[test]
fn password_that_changes_costs_neither_locks_nor_waits() {
    let bench = Bench::new(Kind::Blocking);
    let rules = |password| ["on", "resetpass", password, "~*", "&*", "+@all"];
    bench.admin.acl_setuser("app", &rules(">old"));
    let password = Arc::new(Mutex::new("old"));
    let known = password.clone();
    let mutex = crate::builder(url(&bench, "app@", ""))
        .credentials(move || Ok((None, Some((*known.lock().unwrap()).to_owned()))))
        .expiry(RENEWED_LEASE * 2)
        .connect()
        .unwrap();
    let kept = mutex.acquire("kept").unwrap();
    let waited_for = mutex.acquire("k").unwrap();
    let waiting = mutex.clone();
    let waiter = thread::spawn(move || waiting.acquire("k").unwrap().release());
    bench.queued("k", 1);
    bench.admin.acl_setuser("app", &rules(">new"));
    bench.admin.kill_clients();
    eventually(|| kept.lease().renewal_fault().is_some());
    *password.lock().unwrap() = "new";
    eventually(next_renewal(|| kept.remaining()));
    waited_for.release().unwrap();
    waiter.join().unwrap().unwrap();
    kept.release().unwrap();
}

#[test]
fn password_from_a_callback_is_for_the_user_of_the_url() {
    let bench = Bench::new(Kind::Blocking);
    bench.admin.acl_setuser("app", &["on", ">secret", "~*app:*", "&*", "+@all"]);
    for (who, parameters) in [("app@", ""), ("", "?username=app"), ("app:old@", "")] {
        let mutex = crate::builder(url(&bench, who, parameters))
            .credentials(|| Ok((None, Some("secret".into()))))
            .connect()
            .unwrap();
        mutex.acquire("app:k").unwrap().release().unwrap();
        assert!(mutex.acquire("other").is_err(), "as app: {who}{parameters}");
    }
}
