//! With `acknowledged_by=2`, a proof needs a second replica beside the former primary.

use crate::service::{assert_paused, takes_a_free_lock, wait_out_the_pause};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::{ManualSentinel, Server, eventually};

fn strict(sentinel: &ManualSentinel) -> RedisMutex {
    crate::connect(format!("{}?acknowledged_by=2", sentinel.bare_url()))
}

/// Lets a client with `acknowledged_by=2` begin the pause of `primary`, and makes it pass.
fn pass_the_pause(sentinel: &ManualSentinel, primary: &Server) {
    let mutex = strict(sentinel);
    eventually(|| {
        drop(mutex.try_acquire("first"));
        let era = primary.admin().get("redismutex:{0}:era");
        era.is_some_and(|it| it.starts_with(&primary.history()) && it.ends_with(" 1"))
    });
    wait_out_the_pause(primary);
}

/// The first server is the primary.
fn start() -> (ManualSentinel, [Server; 5]) {
    let primary = Server::start();
    let [second, third, fourth, fifth] = [(); 4].map(|()| Server::replica_of(&primary));
    let sentinel = ManualSentinel::start(primary.address());
    pass_the_pause(&sentinel, &primary);
    let servers = [primary, second, third, fourth, fifth];
    servers[1..].iter().for_each(|replica| replica.wait_until_caught_up(&servers[0]));
    (sentinel, servers)
}

#[test]
fn replica_that_stayed_with_a_replaced_primary_gets_no_proof() {
    let (sentinel, [old, stayed, between, others @ ..]) = start();
    between.promote();
    others.iter().for_each(|replica| replica.follow(&between));
    sentinel.name(between.address());
    pass_the_pause(&sentinel, &between);
    strict(&sentinel).acquire("lost").unwrap().leak();
    between.kill9();

    sentinel.fail_over(&old, &stayed);
    others.iter().for_each(|replica| replica.follow(&stayed));
    let plain = crate::connect(sentinel.url());
    assert_paused(&plain, "other");
    assert_paused(&strict(&sentinel), "lost");
}

#[test]
fn planned_failover_is_proved_with_a_dead_and_a_frozen_replica() {
    let (sentinel, [old, new, dead, frozen, living]) = start();
    dead.kill9();
    sentinel.fail_over(&old, &new);
    frozen.follow(&new);
    living.follow(&new);
    let _frozen = frozen.pause();
    takes_a_free_lock(&strict(&sentinel), "key");
}

#[test]
fn proof_waits_for_the_second_replica() {
    let (sentinel, [old, new, late, _others @ ..]) = start();
    sentinel.fail_over(&old, &new);
    let plain = crate::connect(sentinel.url());
    assert_paused(&plain, "key");
    late.follow(&new);
    takes_a_free_lock(&plain, "key");
}
