//! How a holder gains, loses and regains the votes of a quorum's servers.

use crate::quorum::{start, urls};
use crate::{Waiter, builder, connect, hand_on, ms};
use redismutex::Error;
use redismutex::blocking::{Guard, RedisMutex};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{
    BEYOND_PATIENCE, Cluster, LONG_LEASE, PATIENCE, Proxy, RENEWED_LEASE, Server, eventually,
    next_renewal,
};
use std::thread;
use std::time::Instant;

#[test]
fn vote_of_a_server_that_stood_still_is_given_back() {
    let servers = start(3);
    let mutex = crate::impatient(&urls(&servers)).connect().unwrap();
    mutex.acquire("before").unwrap().release().unwrap();
    let paused = servers[2].pause();
    servers[..2].iter().for_each(Server::kill9);
    assert!(mutex.try_acquire("key").is_err());
    drop(paused);
    // It may execute the request first.
    thread::sleep(ms(500));
    eventually(|| !servers[2].admin().exists("key"));
}

#[test]
fn two_of_four_are_too_few_and_leave_nothing_behind() {
    let servers = start(4);
    let mutex = builder(&urls(&servers)).connect().unwrap();
    mutex.acquire("key").unwrap().release().unwrap();
    servers[..2].iter().for_each(Server::kill9);
    let begun = Instant::now();
    let error = mutex.clone().with_block_time(ms(1000)).acquire("key").unwrap_err();
    assert!(begun.elapsed() < PATIENCE, "{:?}", begun.elapsed());
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
    assert!(error.to_string().contains("2 of 4 servers answered, 3 are needed"), "{error}");
    for server in &servers[2..] {
        eventually(|| !server.admin().exists("key"));
    }
}

/// A majority may have granted it before the others did.
fn acquire_everywhere(mutex: &RedisMutex, servers: &[Server], key: &str) -> Guard {
    let guard = mutex.acquire(key).unwrap();
    let has_it = |server: &Server| server.admin().get(key).as_deref() == Some(guard.value());
    eventually(|| servers.iter().all(has_it));
    guard
}

#[test]
fn lock_that_all_servers_granted_outlives_each_of_them() {
    let servers = start(3);
    let builder = builder(&urls(&servers)).expiry(RENEWED_LEASE).longest_lease(RENEWED_LEASE);
    let mutex = builder.connect().unwrap();
    let mut held = acquire_everywhere(&mutex, &servers, "held");
    servers[0].kill9();
    eventually(next_renewal(|| held.remaining()));
    held.extend(RENEWED_LEASE).unwrap();
    // It comes back without the lock, which the majority still has.
    servers[0].restart();
    eventually(next_renewal(|| held.remaining()));
    assert!(mutex.try_acquire("held").unwrap().is_none());
    held.release().unwrap();
    // It votes again once it has resumed: without it there would be no majority.
    eventually(|| {
        let guard = mutex.acquire("next").unwrap();
        let count = servers.iter().filter(|server| server.admin().exists("next")).count();
        guard.release().unwrap();
        count == 3
    });
    let held = acquire_everywhere(&mutex, &servers, "next");
    servers[1].kill9();
    eventually(next_renewal(|| held.remaining()));
    held.release().unwrap();
}

/// The last voter still had the holder before when the majority granted the lock.
#[test]
fn renewal_brings_the_vote_that_was_missing() {
    let (servers, cluster) = (start(3), Cluster::start());
    let with_cluster = [urls(&servers[..2]), vec![cluster.bare_url()]].concat();
    for (urls, key, last) in [
        (with_cluster, "of a cluster", cluster.owner_of_key("of a cluster")),
        (urls(&servers), "of a server", &servers[2]),
    ] {
        let mutex = crate::impatient(&urls).expiry(RENEWED_LEASE).connect().unwrap();
        let late = last.admin();
        late.cmd(&["SET", key, "the holder before"]);
        let held = mutex.acquire(key).unwrap();
        late.cmd(&["DEL", key]);
        eventually(|| late.get(key).as_deref() == Some(held.value()));
        let paused = servers[0].pause();
        eventually(next_renewal(|| held.remaining()));
        held.release().unwrap();
        assert!(!late.exists(key));
        drop(paused);
    }
}

/// It took a free lock that had been ours for one that was released, and the lock was lost with the
/// next server.
#[test]
fn server_that_was_out_of_reach_for_a_whole_lease_votes_again() {
    let servers = start(3);
    let mutex = crate::impatient(&urls(&servers)).expiry(RENEWED_LEASE).connect().unwrap();
    let held = mutex.acquire("key").unwrap();
    let back = servers[2].admin();
    eventually(|| back.exists("key"));
    let paused = servers[2].pause();
    thread::sleep(RENEWED_LEASE + ms(500));
    drop(paused);
    eventually(|| back.get("key").as_deref() == Some(held.value()));
    servers[0].kill9();
    eventually(next_renewal(|| held.remaining()));
    held.release().unwrap();
    assert!(!back.exists("key"));
}

/// A rival had the vote for a moment, so the server knows of a later grant than the holder's.
#[test]
fn failed_try_of_a_rival_keeps_no_vote_from_the_holder() {
    let servers = start(3);
    let mutex = builder(&urls(&servers)).expiry(RENEWED_LEASE).connect().unwrap();
    let (last, rival) = (servers[2].admin(), connect(&servers[2].url()));
    let before = rival.acquire("key").unwrap();
    let held = mutex.acquire("key").unwrap();
    hand_on(before, Waiter::of(&rival, "key"));
    eventually(|| last.get("key").as_deref() == Some(held.value()));
    assert!(rival.holder("key").unwrap().unwrap().fence.is_some(), "its grant record is there");
    assert!(mutex.release_by_force("key").unwrap());
    assert!(held.lost_within(PATIENCE), "a lock that was released by force does not come back");
}

#[test]
fn lock_of_a_minority_is_lost_in_time() {
    let servers = start(3);
    let mutex = builder(&urls(&servers)).expiry(RENEWED_LEASE).connect().unwrap();
    let held = mutex.acquire("held").unwrap();
    servers[..2].iter().for_each(Server::kill9);
    thread::sleep(RENEWED_LEASE);
    assert!(!held.is_valid() && held.lost_within(PATIENCE));
    assert!(matches!(mutex.try_acquire("held"), Err(Error::Unavailable { .. })));
}

/// A server that restarts without its data has no vote until the longest lease is over.
#[test]
fn server_that_forgot_a_lock_does_not_vote() {
    let servers = start(3);
    servers[2].kill9();
    let [mutex, other] = [(); 2].map(|()| builder(&urls(&servers)).connect().unwrap());
    other.acquire("before").unwrap().release().unwrap();
    let held = mutex.acquire("key").unwrap();
    servers[1].restart_empty();
    servers[2].restart();
    let tried = other.try_acquire("key");
    assert!(!matches!(tried, Ok(Some(_))), "two holders");
    assert!(held.is_valid());
    servers[0].kill9();
    let error = other.try_acquire("another").unwrap_err();
    assert!(error.to_string().contains("paused for"), "{error}");
}

/// What a quorum cannot promise: clients that are new to a server without data do not know that it
/// forgot anything.
#[test]
fn quorum_may_grant_twice_when_a_server_forgets() {
    let servers = start(3);
    servers[2].kill9();
    let proxies: Vec<_> = servers.iter().map(|server| Proxy::start(server.address())).collect();
    let mutex = builder(&proxies.iter().map(Proxy::url).collect::<Vec<_>>()).connect().unwrap();
    let first = mutex.acquire("key").unwrap();
    // Otherwise the holder would tell the restarted server what it forgot.
    proxies.iter().for_each(Proxy::refuse);
    servers[1].restart_empty();
    servers[2].restart();
    let second = builder(&urls(&servers)).connect().unwrap().acquire("key").unwrap();
    assert!(first.is_valid() && second.is_valid(), "two holders, until the first one's renewal");
    assert!(second.fence() > first.fence(), "but a store that checks fences refuses the first");
}

/// `localhost` and `127.0.0.1` were two voters, and one server alone was a majority of three.
#[test]
fn server_with_two_names_has_one_vote() {
    let servers = start(2);
    let other_name = servers[0].bare_url().replace("127.0.0.1", "localhost");
    let urls = [servers[0].bare_url(), other_name, servers[1].bare_url()];
    // `connect` waits only for a majority, which must consist of the two names.
    let paused = servers[1].pause();
    let refused = crate::impatient(&urls).connect().unwrap_err();
    drop(paused);
    assert!(matches!(refused, Error::Config { .. }), "{refused:?}");
    assert!(refused.to_string().contains("are the same server"), "{refused}");
    // Without connecting first, the duplicate is found at the first request, and counts once.
    let mutex = crate::impatient(&urls).build().unwrap();
    let guard = mutex.acquire("key").unwrap();
    assert!(servers.iter().all(|server| server.admin().exists("key")));
    guard.release().unwrap();
    servers[1].kill9();
    let error = mutex.with_block_time(ms(5000)).acquire("key").unwrap_err();
    assert!(error.to_string().contains("1 of 3 servers accepted the request, 2 are"), "{error}");
}

/// A server that was outvoted executes an extension long after the next one.
#[test]
fn late_extension_of_an_outvoted_server_makes_no_majority() {
    let servers = start(3);
    let proxy = Proxy::start(servers[2].address());
    let urls = [servers[0].bare_url(), servers[1].bare_url(), proxy.bare_url()];
    let mutex = crate::impatient(&urls).renew(false).connect().unwrap();
    eventually(|| {
        let _before = mutex.acquire("before").unwrap();
        servers.iter().all(|it| it.admin().exists("before"))
    });
    let mut guard = mutex.acquire("key").unwrap();
    eventually(|| servers.iter().all(|it| it.admin().exists("key")));
    let held =
        proxy.rule(Rule::when(Matcher::command("EVALSHA")).first(1).then(Action::HoldRequest));
    guard.extend(LONG_LEASE).unwrap();
    eventually(|| {
        let _other = mutex.acquire("other").unwrap();
        held.fired() == 1 && servers[2].admin().exists("other")
    });
    servers[1].kill9();
    // Two have answered, but one of them may still go back to the shorter lease.
    let _ = guard.extend(BEYOND_PATIENCE);
    proxy.let_go();
    eventually(|| servers[2].admin().pttl("key") <= 60_000);
    let left = servers[2].admin().pttl("key");
    assert!(guard.remaining() <= ms(left.max(0) as u64), "{:?} of {left} ms", guard.remaining());
}
