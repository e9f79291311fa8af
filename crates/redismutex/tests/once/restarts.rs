//! The pause after a restart costs no job.

use crate::{AGE, begun};
use redismutex::blocking::{Builder, RedisMutex};
use redismutex_core::DEFAULT_BLOCK_TIME;
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server, eventually};
use std::thread;
use std::time::{Duration, SystemTime};

const SHORT_LEASE: Duration = Duration::from_secs(2);

/// A mutex with the default wait.
fn client(server: &Server, lease: Duration) -> Builder {
    RedisMutex::builder(server.url()).expiry(lease)
}

#[test]
fn once_with_the_default_wait_outlasts_a_pause_that_ends_an_acquire() {
    let server = Server::builder().persist(true).start();
    let slow = client(&server, DEFAULT_BLOCK_TIME * 2 + SHORT_LEASE).connect().unwrap();
    let plain = client(&server, SHORT_LEASE).connect().unwrap();
    let limited = client(&server, SHORT_LEASE).block_time(SHORT_LEASE).connect().unwrap();
    server.restart();
    assert!(slow.try_acquire("other").unwrap_err().retry_after().is_some());
    thread::scope(|scope| {
        scope.spawn(|| assert!(plain.acquire("other").unwrap_err().retry_after().is_some()));
        scope.spawn(|| assert!(limited.once("limited", AGE).unwrap_err().retry_after().is_some()));
        begun(plain.once("k", AGE)).finish(0).unwrap();
    });
}

#[test]
fn repeat_runs_the_period_that_begins_in_a_pause() {
    let (server, period) = (Server::builder().persist(true).start(), Duration::from_secs(10));
    let mut turns = client(&server, SHORT_LEASE * 2).connect().unwrap().repeat("k", period);
    let mut run = || {
        let turn = turns.next().unwrap().unwrap();
        let due = turn.due();
        turn.finish(0).unwrap();
        due
    };
    let next = run() + period;
    let shortly_before = next - SHORT_LEASE / 2;
    thread::sleep(shortly_before.duration_since(SystemTime::now()).unwrap_or_default());
    server.restart();
    assert_eq!(run(), next);
}

#[test]
fn leader_stays_through_a_restart_and_its_standby_follows_in_the_pause() {
    let server = Server::builder().persist(true).start();
    let [leader, standby] = [(); 2].map(|()| client(&server, LONG_LEASE).connect().unwrap());
    let is_waiting = || leader.inspect("k").is_ok_and(|lock| lock.waiting == 1);
    let mut terms = 0;
    let led = leader.lead("k", |guard| {
        terms += 1;
        let standby = standby.clone();
        let standby = thread::spawn(move || standby.lead("k", |guard| guard.is_valid()));
        eventually(is_waiting);
        server.restart();
        eventually(|| leader.try_acquire("free").unwrap_err().retry_after().is_some());
        assert!(!guard.lost_within(SHORT_LEASE) && !standby.is_finished());
        standby
    });
    let standby = led.unwrap();
    eventually(|| standby.is_finished());
    assert!(standby.join().unwrap().unwrap());
    assert_eq!(terms, 1);
}

#[test]
fn candidate_leads_after_a_pause_that_outlasts_its_block_time() {
    let server = Server::builder().persist(true).start();
    let candidate = client(&server, SHORT_LEASE * 2).block_time(Duration::ZERO);
    let candidate = candidate.reply_timeout(PATIENCE).connect().unwrap();
    server.restart();
    assert!(candidate.lead("k", |guard| guard.is_valid()).unwrap());
}
