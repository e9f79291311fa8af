//! A dead holder sends no hand-off, so one waiter must always watch for the end of its lease,
//! whatever happened to the waiters before it.

#![cfg(feature = "blocking")]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

use redismutex::blocking::RedisMutex;
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server, child, eventually, ms};
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

/// The lease of a holder that dies.
const LAST_LEASE: Duration = ms(800);
/// A waiter that nothing has woken sleeps for about `LONG_LEASE`.
const BEFORE_LONG_SLEEP_ENDS: Duration = Duration::from_secs(LONG_LEASE.as_secs() / 2);
/// Longer than the delay of a waiter's second request, after which it sleeps.
const SILENCE: Duration = ms(600);

/// What a waiter does once it has the lock.
#[derive(Clone, Copy, PartialEq)]
enum Then {
    Releases,
    Dies,
}

#[test]
#[ignore = "runs in a child process"]
fn worker() {
    if child::role().is_none() {
        return;
    }
    let _ = mutex(&std::env::var("URL").unwrap()).acquire("k");
}

/// Each mutex has its own connection, so the server takes it for a process.
fn mutex(url: &str) -> RedisMutex {
    let builder = RedisMutex::builder(url).expiry(LONG_LEASE).delay(ms(100));
    builder.block_time(PATIENCE).connect().unwrap()
}

fn until_queued(mutex: &RedisMutex, count: usize) {
    eventually(|| mutex.inspect("k").unwrap().waiting == count as u64);
}

fn script_calls(server: &Server) -> u64 {
    let stats = server.admin().cmd(&["INFO", "commandstats"]).text().unwrap();
    let counts = stats.lines().filter(|line| line.starts_with("cmdstat_eval"));
    counts.map(|line| line.split(['=', ',']).nth(1).unwrap().parse::<u64>().unwrap()).sum()
}

/// Returns once no waiter asks any more, so that only a message can wake one.
fn until_all_sleep(server: &Server) {
    eventually(|| {
        let before = script_calls(server);
        thread::sleep(SILENCE);
        script_calls(server) == before
    });
}

/// Returns once the waiters have polled a few times, and so know that the holder is foreign.
fn until_polled(server: &Server) {
    let before = script_calls(server);
    eventually(|| script_calls(server) >= before + 6);
}

/// Waits for the lock in a thread, which sends the time of its grant.
fn queue(mutex: RedisMutex, then: Then, grants: Sender<Instant>) {
    thread::spawn(move || {
        let mutex = if then == Then::Dies { mutex.with_expiry(LAST_LEASE) } else { mutex };
        let guard = mutex.acquire("k").unwrap();
        grants.send(Instant::now()).unwrap();
        if then == Then::Dies {
            return guard.leak();
        }
        thread::sleep(ms(40));
        guard.release().unwrap();
    });
}

/// Hand-offs move a sleeping waiter to the front of the queue, so the server has to tell it.
#[test]
fn the_next_in_a_slow_queue_watches_over_a_holder_that_dies() {
    const HAND_OFFS: usize = 7;
    let server = Server::start();
    let holder = mutex(&server.url());
    let guard = holder.acquire("k").unwrap();
    let (grant, grants) = channel();
    for ahead in 0..HAND_OFFS + 3 {
        let then = if ahead == HAND_OFFS { Then::Dies } else { Then::Releases };
        queue(mutex(&server.url()), then, grant.clone());
        until_queued(&holder, ahead + 1);
    }
    until_all_sleep(&server);
    guard.release().unwrap();
    for _ in 0..HAND_OFFS {
        grants.recv_timeout(PATIENCE).unwrap();
    }
    let to_dead_holder = grants.recv_timeout(PATIENCE).unwrap();
    let gap = grants.recv_timeout(PATIENCE).unwrap() - to_dead_holder;
    assert!(gap <= BEFORE_LONG_SLEEP_ENDS, "{gap:?}");
}

#[test]
fn second_waiter_polls_foreign_holder_if_the_first_gives_up() {
    let server = Server::start();
    let (admin, second) = (server.admin(), mutex(&server.url()));
    admin.cmd(&["SET", "k", "another's", "PX", "60000"]);
    let first = mutex(&server.url()).with_block_time(ms(3000));
    let first = thread::spawn(move || first.acquire("k").map(drop));
    until_queued(&second, 1);
    let (grant, grants) = channel();
    queue(second.clone(), Then::Releases, grant);
    until_queued(&second, 2);
    assert!(first.join().unwrap().is_err(), "it is held all the time");
    until_queued(&second, 1);
    until_polled(&server);
    admin.del("k");
    let free = Instant::now();
    assert!(grants.recv_timeout(PATIENCE).unwrap() - free < BEFORE_LONG_SLEEP_ENDS);
}

#[test]
fn second_waiter_polls_foreign_holder_if_the_first_dies() {
    let server = Server::start();
    let (admin, second) = (server.admin(), mutex(&server.url()));
    admin.cmd(&["SET", "k", "another's", "PX", "60000"]);
    let first = child::spawn("worker", "waiter", &[("URL", &server.url())]);
    until_queued(&second, 1);
    let (grant, grants) = channel();
    queue(second.clone(), Then::Releases, grant);
    until_queued(&second, 2);
    until_polled(&server);
    first.kill9();
    // Only the second waiter is left to send these requests.
    until_polled(&server);
    admin.del("k");
    let free = Instant::now();
    assert!(grants.recv_timeout(PATIENCE).unwrap() - free < BEFORE_LONG_SLEEP_ENDS);
}
