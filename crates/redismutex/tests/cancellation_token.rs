//! The loss or the end of a lease as a `CancellationToken`.

#![cfg(all(feature = "tokio-util", feature = "blocking", feature = "tokio"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod support;

use redismutex::blocking::{MultiGuard, RedisMutex};
use redismutex_testkit::{PATIENCE, Server, eventually};
use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Wake, Waker};
use std::time::Duration;
use support::{AnyGuard, Guard, Kind, Mutex, RENEWED_LEASE, within};
use tokio_util::sync::CancellationToken;

fn token(guard: &Guard) -> CancellationToken {
    match &**guard {
        AnyGuard::Async(guard) => guard.cancellation_token(),
        AnyGuard::Blocking(guard) => guard.cancellation_token(),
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

#[test]
fn ended_token_is_cancelled_while_the_server_still_has_every_key() {
    struct Witness(Arc<Server>, mpsc::Sender<bool>);
    impl Wake for Witness {
        fn wake(self: Arc<Self>) {
            self.1.send(["a", "b"].into_iter().all(|key| self.0.admin().pttl(key) > 0)).unwrap();
        }
    }
    let server = Arc::new(Server::start());
    let mutex = RedisMutex::connect(server.url()).unwrap().with_block_time(PATIENCE);
    let endings: [fn(MultiGuard); 3] = [drop, |guard| guard.release().unwrap(), MultiGuard::leak];
    for end in endings {
        let guard = mutex.acquire_all(["a", "b"]).unwrap();
        let leases = [guard.lease(), guard.guards()[1].lease()];
        let tokens = leases.each_ref().map(|it| (it.cancellation_token(), it.ended_token()));
        let (tell, was_held) = mpsc::channel();
        let waker = Waker::from(Arc::new(Witness(server.clone(), tell)));
        let mut cancelled = pin!(tokens[0].1.cancelled());
        assert!(cancelled.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        assert!(!leases[0].ended_within(Duration::ZERO));
        end(guard);
        assert_eq!(was_held.try_recv(), Ok(true));
        assert!(tokens.iter().all(|(lost, ended)| !lost.is_cancelled() && ended.is_cancelled()));
        assert!(leases.iter().all(|lease| lease.ended_within(Duration::ZERO)));
    }
}
