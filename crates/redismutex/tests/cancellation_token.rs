//! The loss of a lock as a `CancellationToken`.

#![cfg(all(feature = "tokio-util", feature = "blocking", feature = "tokio"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod support;

use redismutex_testkit::{Server, eventually};
use support::{Guard, Kind, Mutex, RENEWED_LEASE, within};
use tokio_util::sync::CancellationToken;

fn token(guard: &Guard) -> CancellationToken {
    match guard {
        Guard::Async(_, guard) => guard.cancellation_token(),
        Guard::Blocking(guard) => guard.cancellation_token(),
    }
}

#[test]
fn token_is_cancelled_when_the_lock_is_lost() {
    let server = Server::start();
    for (kind, key) in [(Kind::Async, "async"), (Kind::Blocking, "blocking")] {
        let guard =
            Mutex::new(kind, server.url()).patient().expiry(RENEWED_LEASE).acquire(key).unwrap();
        let early = token(&guard);
        assert!(!early.is_cancelled());
        server.admin().del(key);
        eventually(|| early.is_cancelled());
        assert!(token(&guard).is_cancelled(), "one that is made after the loss");
    }
}

#[test]
fn token_is_not_cancelled_by_a_release() {
    let server = Server::start();
    let tokens = [Kind::Async, Kind::Blocking].map(|kind| {
        let guard = Mutex::new(kind, server.url())
            .patient()
            .expiry(RENEWED_LEASE)
            .acquire("released")
            .unwrap();
        let token = token(&guard);
        guard.release().unwrap();
        token
    });
    assert!(!within(RENEWED_LEASE, || tokens.iter().any(CancellationToken::is_cancelled)));
}

#[test]
fn token_that_somebody_cancels_concerns_nobody_else() {
    let server = Server::start();
    let guard = Mutex::new(Kind::Async, server.url()).patient().acquire("k").unwrap();
    token(&guard).cancel();
    assert!(!token(&guard).is_cancelled());
}
