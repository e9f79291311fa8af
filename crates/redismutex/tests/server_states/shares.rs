//! Shares on one server that restarts, has many waiters, or restricts its user.

use redismutex::Error;
use redismutex::blocking::{Guard, RedisMutex};
use redismutex_testkit::{PATIENCE, Server, eventually};
use std::thread;
use std::time::Duration;

const KEY: &str = "app:api";

fn connect(url: String) -> RedisMutex {
    crate::builder(url).connect().unwrap()
}

fn connect_as_user(server: &Server, rules: &str) -> RedisMutex {
    let rules: Vec<_> = ["reset", "on", ">secret"].into_iter().chain(rules.split(' ')).collect();
    server.admin().acl_setuser("app", &rules);
    connect(format!("redis://app:secret@{}/0", server.address()))
}

/// Queues `count` acquisitions, releases `holder`, and returns their guards.
fn hand_over(holder: Guard, mutex: &RedisMutex, count: u64) -> Vec<Guard> {
    thread::scope(|scope| {
        let acquire = |_| scope.spawn(|| mutex.acquire(KEY).unwrap());
        let waiters: Vec<_> = (0..count).map(acquire).collect();
        eventually(|| mutex.inspect(KEY).unwrap().waiting == count);
        holder.release().unwrap();
        waiters.into_iter().map(|waiter| waiter.join().unwrap()).collect()
    })
}

/// One script admits at most 128 waiters.
#[test]
fn more_readers_enter_together_than_one_script_admits() {
    let server = Server::start();
    let mutex = connect(server.url()).with_renew(false);
    let reader = mutex.clone().shared().with_label("reader");
    let guards = hand_over(mutex.acquire(KEY).unwrap(), &reader, 150);
    let shares = mutex.inspect(KEY).unwrap().shares.unwrap();
    assert_eq!((shares.count, shares.permits, shares.limit), (150, 150, None));
    assert!(shares.holders.iter().all(|holder| holder.label.is_some() && holder.fence.is_some()));
    guards.into_iter().for_each(|guard| guard.release().unwrap());
    mutex.try_acquire(KEY).unwrap().unwrap().release().unwrap();
}

#[test]
fn holders_survive_a_restart_without_data_and_nobody_joins_them() {
    let server = Server::start();
    let semaphores = [(); 2].map(|()| connect(server.url()).with_limit(5).with_permits(2));
    let guards = semaphores.each_ref().map(|semaphore| semaphore.acquire(KEY).unwrap());
    server.restart_empty();
    let permits = || Some(semaphores[0].inspect(KEY).ok()?.shares?.permits);
    eventually(|| permits() == Some(4));
    // One permit looks free, but its holder may be one that has not come back yet.
    let refused = semaphores[0].clone().with_permits(1).try_acquire(KEY);
    assert!(matches!(refused, Err(Error::Unavailable { .. })), "{refused:?}");
    guards.into_iter().for_each(|guard| guard.release().unwrap());
}

/// The rules are those of docs/operations/connecting.md. Without the channels, waiters poll.
#[test]
fn the_documented_acl_allows_shares() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/connecting.md");
    let page = std::fs::read_to_string(page).unwrap();
    let rules = page.lines().find_map(|line| line.strip_prefix("ACL SETUSER app on >PASSWORD "));
    for rules in [rules.unwrap().to_owned(), format!("{} resetchannels", rules.unwrap())] {
        let server = Server::start();
        let mutex = connect_as_user(&server, &format!("resetchannels {rules}"));
        let semaphore = mutex.clone().with_limit(3).with_label("worker");
        let mut guards = hand_over(mutex.acquire(KEY).unwrap(), &semaphore, 3);
        assert!(semaphore.try_acquire(KEY).unwrap().is_none());
        guards[0].extend(PATIENCE).unwrap();
        let shares = mutex.inspect(KEY).unwrap().shares.unwrap();
        assert!(shares.holders.iter().all(|holder| holder.label.as_deref() == Some("worker")));
        assert_eq!(shares.count, 3, "{rules}");
        guards.into_iter().for_each(|guard| guard.release().unwrap());
        assert!(!server.admin().exists(KEY));
    }
}

/// A mutex has fallbacks for these users. With them, a semaphore's limit would silently be 1.
#[test]
fn shares_are_refused_without_scripts_or_without_their_keys() {
    let mutex_keys = ["queue", "seen", "grant", "shown", "last", "era", "lineage"]
        .map(|name| format!("~redismutex:*:{name}"))
        .join(" ");
    let server = Server::start();
    for (rules, remedy) in [
        ("~* &* +@all -@scripting", "script"),
        ("~app:* &* +@all", "redismutex:{"),
        (&format!("~app:* {mutex_keys} &* +@all"), "redismutex:{"),
    ] {
        let outcome = connect_as_user(&server, rules).with_limit(2).acquire(KEY);
        let Err(error @ Error::Denied { .. }) = outcome else { panic!("{rules}: {outcome:?}") };
        assert!(error.to_string().contains(remedy), "{rules}: {error}");
        assert!(!server.admin().exists(KEY));
    }
}

#[test]
fn record_outlives_a_long_share_beside_which_a_short_one_was_extended() {
    let server = Server::start();
    let reader = connect(server.url()).shared();
    let _long = reader.clone().with_expiry(Duration::from_secs(3600)).acquire(KEY).unwrap();
    let mut short = reader.acquire(KEY).unwrap();
    short.extend(PATIENCE).unwrap();
    short.release().unwrap();
    let record = server.admin().pttl(&format!("redismutex:{{{KEY}}}:grant"));
    assert!(record > server.admin().pttl(KEY), "{record}");
}
