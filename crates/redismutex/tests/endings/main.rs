//! However a lock ends, each way to hold it does what the manual promises.
//!
//! A test is one ending. Its cells, one for each way and API, share a server and run side by side.
//! Each cell is a process, so that it has its own log and metrics, and can be frozen.

#![cfg(all(unix, feature = "blocking", feature = "tokio", feature = "macros"))]
#![cfg(all(feature = "tracing", feature = "metrics", feature = "tokio-util"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod cell;
#[path = "../support/events.rs"]
mod events;
mod promises;
#[path = "../support/mod.rs"]
mod support;
mod telemetry;
mod ways;

use cell::Cell;
use redismutex::{Error, RedisMutex};
use redismutex_testkit::{PATIENCE, RENEWED_LEASE, Server, child};
use std::thread;
use support::Kind;
use ways::Way;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    Error,
    Panic,
    CancelInWork,
    /// A future is dropped, or a blocking call interrupted, in the first request after the work.
    CancelInRelease,
    ForcedBeforeRenewal,
    ForcedBeforeRelease,
    Outage,
    ShortFreeze,
    LongFreeze,
}

/// Runs the cells of `ending`, each as the calling test in a child process.
fn row(ending: Ending) {
    let of_api = |kind| Way::ALL.map(|way| Cell { kind, way, ending });
    let mut cells = [Kind::Async, Kind::Blocking].into_iter().flat_map(of_api).filter(Cell::exists);
    if let Some(key) = child::role() {
        let server = std::env::var("SERVER").unwrap().parse().unwrap();
        return cells.find(|cell| cell.key() == key).unwrap().run(server);
    }
    let server = &Server::start();
    let failed: Vec<_> = thread::scope(|scope| {
        let start = |cell: Cell| {
            let env = [("SERVER", &*server.address().to_string())];
            let process = child::spawn(thread::current().name().unwrap(), &cell.key(), &env);
            // Starting all cells at once would stall those that hold a lock already.
            assert!(process.heard("holding", PATIENCE), "{cell:?}");
            scope.spawn(move || {
                cell.freeze(&process, &server.admin());
                let has_passed = process.wait(PATIENCE * 3).is_some_and(|it| it.success());
                (!has_passed).then(|| cell.key())
            })
        };
        let running: Vec<_> = cells.map(start).collect();
        running.into_iter().filter_map(|it| it.join().unwrap()).collect()
    });
    assert!(failed.is_empty(), "these cells failed: {failed:?}");
}

/// Only the children of the other tests install a recorder.
#[tokio::test]
async fn calls_without_a_lock_are_all_counted_and_logged_once() {
    telemetry::install();
    let server = Server::start();
    server.kill9();
    let mutex = RedisMutex::builder(server.url()).build().unwrap();
    let mutex = redismutex::unstable::OptionalMutex::new(mutex);
    for _ in 0..3 {
        assert!(mutex.acquire(b"key").await.unwrap().is_none());
    }
    assert_eq!(["ran_without_lock_total", "unavailable_total"].map(telemetry::count), [3, 3]);
    assert_eq!(telemetry::logged(&["WARN", "without the lock"]).len(), 1);
}

#[test]
fn error_of_the_work_is_returned_and_releases() {
    row(Ending::Error);
}

#[test]
fn panic_of_the_work_propagates_and_releases() {
    row(Ending::Panic);
}

#[test]
fn cancelled_work_is_dropped_and_releases() {
    row(Ending::CancelInWork);
}

#[test]
fn cancelled_release_completes_in_the_background() {
    row(Ending::CancelInRelease);
}

#[test]
fn forced_release_is_noticed_by_a_renewal() {
    row(Ending::ForcedBeforeRenewal);
}

#[test]
fn forced_release_is_noticed_by_the_release() {
    row(Ending::ForcedBeforeRelease);
}

#[test]
fn outage_longer_than_the_lease_is_a_loss() {
    row(Ending::Outage);
}

#[test]
fn freeze_that_leaves_time_to_renew_is_survived() {
    row(Ending::ShortFreeze);
}

#[test]
fn freeze_longer_than_the_lease_is_a_loss() {
    row(Ending::LongFreeze);
}

/// Work that never yields is not stopped, so only its release can report the loss.
#[tokio::test]
async fn work_that_ends_in_an_outage_after_its_lease_is_a_loss() {
    for way in ["blocking", "one key", "several keys"] {
        let server = Server::start();
        let builder = RedisMutex::builder(server.url()).expiry(RENEWED_LEASE);
        let work = || {
            server.kill9();
            thread::sleep(RENEWED_LEASE);
        };
        let outcome = if way == "blocking" {
            let call = || builder.into_blocking().connect()?.with("key", |_| work());
            thread::scope(|scope| scope.spawn(call).join().unwrap())
        } else if way == "one key" {
            let guard = builder.connect().await.unwrap().acquire("key").await.unwrap();
            guard.run(async |_| work()).await
        } else {
            let guard = builder.connect().await.unwrap().acquire_all(["a", "b"]).await.unwrap();
            guard.run(async |_| work()).await
        };
        assert!(matches!(outcome, Err(Error::Lost { .. })), "{way}: {outcome:?}");
    }
}
