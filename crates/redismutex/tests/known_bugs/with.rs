//! `with` runs the work only under the lock, and keeps the work's errors apart from the lock's.

use crate::support::{RENEWED_LEASE, ms};
use redismutex::{Error, RedisMutex, blocking};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server};
use std::cell::Cell;
use std::time::Duration;

async fn mutex(server: &Server, expiry: Duration) -> RedisMutex {
    let builder = RedisMutex::builder(server.url())
        .expiry(expiry)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE);
    builder.connect().await.unwrap()
}

#[tokio::test]
async fn without_the_lock_the_work_does_not_begin() {
    let server = Server::start();
    let mutex = mutex(&server, LONG_LEASE).await;
    let guard = mutex.acquire("k").await.unwrap();
    let begun = Cell::new(false);
    let outcome = mutex.clone().with_block_time(ms(100)).with("k", async || begun.set(true)).await;
    assert!(matches!(outcome, Err(Error::BlockTimeExceeded { .. })), "{outcome:?}");
    assert!(!begun.get());
    guard.release().await.unwrap();
    mutex.with("k", async || begun.set(true)).await.unwrap();
    assert!(begun.get());
    assert!(!server.admin().exists("k"));
}

/// The lease was ours when the work ended: that the server is not there to be told is no reason to
/// do it again.
#[tokio::test]
async fn work_that_is_done_keeps_its_value_though_the_server_is_gone() {
    for expiry in [RENEWED_LEASE, LONG_LEASE] {
        let server = Server::start();
        let mutex = mutex(&server, expiry).await;
        let value = mutex.with("k", async || server.kill9()).await;
        assert!(value.is_ok(), "{value:?}");
    }
}

#[test]
fn blocking_work_keeps_its_value_if_the_server_is_gone() {
    let server = Server::start();
    let mutex = blocking::RedisMutex::builder(server.url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .connect()
        .unwrap();
    let value = mutex.with("k", |_| server.kill9());
    assert!(value.is_ok(), "{value:?}");
}

/// A lease that was over before the work was is another matter.
#[test]
fn work_that_outlived_its_lease_is_lost_if_the_server_is_gone() {
    let server = Server::start();
    let builder = blocking::RedisMutex::builder(server.url())
        .expiry(ms(400))
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE);
    let mutex = builder.connect().unwrap();
    let outcome = mutex.with("k", |guard| {
        server.kill9();
        assert!(guard.lost_within(PATIENCE));
    });
    assert!(outcome.is_err(), "{outcome:?}");
}

/// `main` prints an error that it returns with `Debug`.
#[test]
fn debug_of_an_error_shows_its_cause_once_and_no_internals() {
    for reply in ["OOM out of paper", "NOPERM out of paper"] {
        let shown = format!("{:?}", Error::of_reply("k", reply));
        assert_eq!(shown.matches("out of paper").count(), 1, "{shown}");
        assert!(shown.contains("\"k\"") && !shown.contains("Fault"), "{shown}");
    }
}
