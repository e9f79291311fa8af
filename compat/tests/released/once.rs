//! Clients of different versions read each other's record of the last run.

use crate::{KEY, ReleasedClient, companion, current_client};
use redismutex::{Once, Schedule};
use redismutex_testkit::Server;
use std::time::{Duration, Instant};

/// Long enough that no test sees two periods.
pub(crate) const PERIOD: Duration = Duration::from_secs(9 * 365 * 24 * 3600);

#[test]
fn a_period_of_once_has_one_run_across_versions() {
    let server = Server::start();
    let (released, current) = (ReleasedClient::connect(&server, "old"), current_client(&server));

    released.acquire(None).unwrap();
    assert_eq!(released.begin_once(PERIOD, 1, None), "run");
    assert!(released.release());
    let Once::Done { last, .. } = current.once(KEY, PERIOD).unwrap() else {
        panic!("it ran twice")
    };
    assert_eq!(last.label.as_deref(), Some("released"));

    server.admin().del(&companion("last"));
    let Once::Run(turn) = current.once(KEY, PERIOD).unwrap() else { panic!("it did not run") };
    turn.finish(0).unwrap();
    released.acquire(None).unwrap();
    assert_eq!(released.begin_once(PERIOD, 1, None), "done");
}

#[test]
fn a_released_client_obeys_a_record_without_an_expiry() {
    let server =
        Server::builder().arg("maxmemory-policy", "volatile-lru").arg("maxmemory", "1gb").start();
    let (released, current) = (ReleasedClient::connect(&server, "old"), current_client(&server));
    current.repeat(KEY, PERIOD).next().unwrap().unwrap().finish(1).unwrap();
    assert_eq!(server.admin().pttl(&companion("last")), -1);

    released.acquire(None).unwrap();
    assert_eq!(released.begin_once(PERIOD, 1, None), "done");
    assert_eq!(released.begin_once(PERIOD, 2, None), "run");
    assert!(released.end_once(0) && released.release());
    assert_eq!(current.inspect(KEY).unwrap().last_run.unwrap().exit_code, Some(0));
}

#[test]
fn a_current_client_delays_its_retry_after_a_released_one_has_failed() {
    let (server, delay) = (Server::start(), Duration::from_millis(200));
    let (released, current) = (ReleasedClient::connect(&server, "old"), current_client(&server));
    released.acquire(None).unwrap();
    assert_eq!(released.begin_once(PERIOD, 2, None), "run");
    let failed_at = Instant::now();
    assert!(released.end_once(1) && released.release());

    let mut turns =
        current.repeat(KEY, Schedule::every(PERIOD).unwrap().retries(1).retry_delay(delay));
    let turn = turns.next().unwrap().unwrap();
    // The record has whole milliseconds.
    assert!(failed_at.elapsed() + Duration::from_millis(1) >= delay);
    turn.finish(0).unwrap();
}

#[test]
fn a_released_client_delays_its_retry_after_a_current_one_has_failed() {
    let server = Server::start();
    let (released, current) = (ReleasedClient::connect(&server, "old"), current_client(&server));
    let Once::Run(turn) = current.once(KEY, PERIOD).unwrap() else { panic!("it did not run") };
    turn.finish(1).unwrap();

    released.acquire(None).unwrap();
    assert_eq!(released.begin_once(PERIOD, 2, Some(Duration::from_secs(3600))), "done");
    assert_eq!(released.begin_once(PERIOD, 2, None), "run");
}
