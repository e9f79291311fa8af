//! The server behind an address changes: after a failover, or because two servers answer in turn.
//!
//! Each mutex has its own channel, so several mutexes in one process stand in for several
//! processes.

use crate::support::{Kind, Mutex, RENEWED_LEASE, Turns, ms, on_both_apis, within};
use redismutex_testkit::server::Profile;
use redismutex_testkit::{PATIENCE, Proxy, Server, eventually};
use std::sync::Arc;
use std::time::Instant;

on_both_apis! {
    planned_failover_grants_one_waiter_at_a_time
    waiters_at_a_demoted_server_come_over_in_time
    lease_is_renewed_at_the_new_primary
    user_who_may_not_ask_for_the_server_follows_too
    demoted_server_is_not_believed_that_a_lock_is_busy
    both_connections_end_at_one_server
    late_grant_of_a_demoted_server_is_not_believed
}

/// A primary and its replica behind one address.
struct Pair {
    kind: Kind,
    proxy: Proxy,
    old: Server,
    new: Server,
}

impl Pair {
    fn new(kind: Kind) -> Self {
        let old = Server::start();
        let new = Server::replica_of(&old);
        Self { kind, proxy: Proxy::start(old.address()), old, new }
    }

    fn mutex(&self) -> Mutex {
        Mutex::new(self.kind, self.proxy.bare_url()).block(PATIENCE)
    }

    /// Nothing is lost, and no connection is cut.
    fn fail_over(&self) {
        self.old.failover_to(&self.new);
        self.proxy.turn_to(self.new.address());
    }

    fn queued(&self, count: i64) {
        let admin = self.old.admin();
        let there = || admin.cmd(&["ZCARD", "redismutex:{k}:queue"]).int() == Some(count);
        assert!(within(PATIENCE, there), "there are never {count} in the queue");
    }
}

fn planned_failover_grants_one_waiter_at_a_time(kind: Kind) {
    let pair = Pair::new(kind);
    let guard = pair.mutex().acquire("k").unwrap();
    let turns = Arc::new(Turns::default());
    let waiters = [1, 2, 3].map(|place| {
        let waiter = turns.clone().take_one(pair.mutex(), "k", ms(300));
        pair.queued(place);
        waiter
    });
    pair.fail_over();
    guard.release().unwrap();
    waiters.into_iter().for_each(|waiter| waiter.join().unwrap());
    turns.assert_one_at_a_time(3);
    eventually(|| !pair.new.admin().exists("k"));
}

fn waiters_at_a_demoted_server_come_over_in_time(kind: Kind) {
    let pair = Pair::new(kind);
    let guard = pair.mutex().expiry(ms(2000)).acquire("k").unwrap();
    let waiter = pair.mutex().acquiring("k");
    pair.queued(1);
    pair.fail_over();
    let leaked = Instant::now();
    guard.leak();
    let (guard, wait) = waiter.guard_after(leaked);
    // The new primary pauses for as long as the longest lease of its clients: ten seconds, unless
    // set otherwise.
    assert!(wait < PATIENCE / 2, "{wait:?}");
    assert_eq!(pair.new.admin().get("k").as_deref(), Some(guard.value()));
    guard.release().unwrap();
}

fn lease_is_renewed_at_the_new_primary(kind: Kind) {
    let pair = Pair::new(kind);
    follows(&pair, pair.mutex());
}

fn user_who_may_not_ask_for_the_server_follows_too(kind: Kind) {
    let pair = Pair::new(kind);
    let [url, _] = [&pair.old, &pair.new].map(|server| server.url_as(Profile::Managed));
    let (direct, behind) = (pair.old.address().to_string(), pair.proxy.address().to_string());
    follows(&pair, Mutex::new(kind, url.replace(&direct, &behind)).block(PATIENCE));
}

fn follows(pair: &Pair, mutex: Mutex) {
    let guard = mutex.expiry(RENEWED_LEASE).acquire("k").unwrap();
    // Its first renewal opens the second connection.
    guard.await_renewal();
    pair.fail_over();
    guard.await_renewal();
    assert_eq!(pair.new.admin().get("k").as_deref(), Some(guard.value()));
    guard.release().unwrap();
    assert!(!pair.new.admin().exists("k"));
}

/// As behind a name with two addresses: each connection may meet another server.
fn both_connections_end_at_one_server(kind: Kind) {
    let (one, other) = (Server::start(), Server::start());
    let proxy = Proxy::start(one.address());
    let mutex = Mutex::new(kind, proxy.url()).expiry(RENEWED_LEASE).block(PATIENCE);
    mutex.acquire("before").unwrap().release().unwrap();
    proxy.turn_to(other.address());
    // The first renewal opens the second connection, at the other server.
    let first = mutex.acquire("k").unwrap();
    let is_there = || other.admin().get("k").as_deref() == Some(first.value());
    assert!(within(PATIENCE, is_there), "its key is at a server that the mutex has left");
    first.release().unwrap();
    let guard = mutex.acquire("k").unwrap();
    guard.await_renewal();
    guard.release().unwrap();
    assert!(within(PATIENCE, || one.admin().client_count() == 0), "a connection stays behind");
}

/// A grant that the demoted server had published arrives after the lock went to somebody else.
fn late_grant_of_a_demoted_server_is_not_believed(kind: Kind) {
    use redismutex_testkit::proxy::{Action, Matcher, Rule};
    let pair = Pair::new(kind);
    let held = pair.proxy.rule(Rule::when(Matcher::push()).then(Action::HoldReply));
    let direct = Mutex::new(kind, pair.old.bare_url()).block(PATIENCE);
    let guard = direct.acquire("k").unwrap();
    let waiter = pair.mutex().expiry(ms(1500)).acquiring("k");
    pair.queued(1);
    guard.release().unwrap();
    assert!(held.wait_fired(PATIENCE), "the grant is on its way");
    held.remove();
    pair.fail_over();
    let new = pair.new.admin();
    assert!(within(PATIENCE, || !new.exists("k")), "the lease of the grant has ended");
    new.cmd(&["SET", "k", "other", "PX", "2000"]);
    pair.proxy.let_go();
    let (guard, _) = waiter.guard_after(Instant::now());
    assert_eq!(new.get("k").as_deref(), Some(guard.value()), "not while another has it");
    guard.release().unwrap();
}

fn demoted_server_is_not_believed_that_a_lock_is_busy(kind: Kind) {
    let pair = Pair::new(kind);
    let mutex = pair.mutex().block(ms(0));
    mutex.clone().block(PATIENCE).acquire("k").unwrap().release().unwrap();
    pair.old.admin().cmd(&["SET", "k", "another holder"]);
    pair.fail_over();
    pair.old.fall_behind();
    pair.new.admin().cmd(&["DEL", "k"]);
    let tried = mutex.acquire("k").err();
    assert!(!matches!(tried, Some(redismutex::Error::BlockTimeExceeded { .. })), "{tried:?}");
}
