//! The servers and the API with which a test of the contract runs, and its ways to wait.

use crate::any_api::{AnyMutex, Kind};
use crate::setups::{Running, Seen, Setup};
use redismutex::{Builder, RedisMutex};
use redismutex_testkit::{LONG_LEASE, PATIENCE};
pub(crate) use redismutex_testkit::{RENEWED_LEASE, ms};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Where the locks are, and the API to try them through.
pub(crate) struct Setting {
    running: Arc<Running>,
    kind: Kind,
}

impl Setting {
    /// `None`, with a notice, if this machine has no such server.
    pub(crate) fn on(setup: Setup, kind: Kind, behaviour: &str) -> Option<Self> {
        let running = Running::at(setup, behaviour)?;
        Some(Self { running, kind })
    }

    /// The servers that have a say about a key, as others see them.
    pub(crate) fn at(&self, key: &str) -> Seen {
        self.running.seen(key)
    }

    pub(crate) fn is_quorum(&self) -> bool {
        matches!(*self.running, Running::Quorum(_))
    }

    /// A mutex with a lease, a block time and a reply timeout that no stall ends.
    pub(crate) async fn mutex(&self) -> AnyMutex {
        self.mutex_with(LONG_LEASE, PATIENCE).await
    }

    pub(crate) async fn mutex_with(&self, expiry: Duration, block_time: Duration) -> AnyMutex {
        let delay = ms(100).min(block_time.max(ms(1)));
        let builder = self.builder("").expiry(expiry).block_time(block_time).delay(delay);
        AnyMutex::connect(self.kind, builder).await
    }

    /// A mutex whose lease only its URLs name.
    pub(crate) fn mutex_with_url_expiry(&self, expiry: Duration) -> AnyMutex {
        let builder = self.builder(&format!("&expiry={}", expiry.as_secs()));
        AnyMutex::new(self.kind, builder.block_time(PATIENCE))
    }

    fn builder(&self, more_parameters: &str) -> Builder {
        let mut urls = self.running.urls().into_iter().map(|url| url + more_parameters);
        let first = RedisMutex::builder(urls.next().unwrap());
        urls.fold(first, Builder::node)
    }

    /// Waits until `key` is free, which must be long before a `LONG_LEASE` would end.
    pub(crate) async fn until_released(&self, key: &str) {
        until_released(|| self.at(key).get(key)).await;
    }

    /// Waits until this many are in the queue. Without a queue: until they have very likely asked.
    pub(crate) async fn until_waiting(&self, mutex: &AnyMutex, key: &str, count: u64) {
        if !self.running.has_queue() {
            return tokio::time::sleep(ms(150)).await;
        }
        eventually(&format!("{count} wait for {key}"), async || {
            mutex.inspect(key).await.waiting == count
        })
        .await;
    }
}

/// Waits, for long enough on a busy machine, until it is so.
pub(crate) async fn eventually(what: &str, mut so: impl AsyncFnMut() -> bool) {
    let begun = Instant::now();
    while !so().await {
        assert!(begun.elapsed() < PATIENCE, "not within {PATIENCE:?}: {what}");
        tokio::time::sleep(ms(10)).await;
    }
}

/// Waits until the lock `record` is gone, which must be long before a `LONG_LEASE` would end.
pub(crate) async fn until_released(record: impl Fn() -> Option<String>) {
    let begun = Instant::now();
    eventually("the lock is free", async || record().is_none()).await;
    assert!(begun.elapsed() < LONG_LEASE / 2, "the lock has expired, and was not released");
}

/// Waits until the `remaining` time of a lease grows. Panics if the lease ends first.
pub(crate) async fn until_renewed(remaining: impl Fn() -> Duration) {
    let mut before = remaining();
    eventually("the lease is renewed", async || {
        let now = remaining();
        assert!(!now.is_zero(), "the lease has ended without a renewal");
        now > std::mem::replace(&mut before, now)
    })
    .await;
}
