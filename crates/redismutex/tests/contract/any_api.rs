//! Wraps the async and the blocking API in one interface, so that each test is written once.

use crate::setups::{Running, Seen, Setup};
use redismutex::{Error, Fence, Inspection, RedisMutex, blocking};
use redismutex_testkit::{LONG_LEASE, PATIENCE};
pub(crate) use redismutex_testkit::{RENEWED_LEASE, ms};
use std::sync::Arc;
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Async,
    Blocking,
}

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
        let urls = self.running.urls();
        let delay = ms(100).min(block_time.max(ms(1)));
        match self.kind {
            Kind::Async => {
                let builder = RedisMutex::builder(&urls[0]);
                let builder = urls[1..].iter().fold(builder, |builder, url| builder.node(url));
                let builder = builder.expiry(expiry).block_time(block_time).delay(delay);
                let builder = builder.reply_timeout(PATIENCE);
                AnyMutex::Async(builder.connect().await.unwrap())
            }
            Kind::Blocking => {
                let builder = blocking::RedisMutex::builder(&urls[0]);
                let builder = urls[1..].iter().fold(builder, |builder, url| builder.node(url));
                let builder = builder.expiry(expiry).block_time(block_time).delay(delay);
                let builder = builder.reply_timeout(PATIENCE);
                AnyMutex::Blocking(aside(move || builder.connect()).await.unwrap())
            }
        }
    }

    /// A mutex whose lease only its URLs name.
    pub(crate) fn mutex_with_url_expiry(&self, expiry: Duration) -> AnyMutex {
        let query = format!("?expiry={}&reply_timeout={}", expiry.as_secs(), PATIENCE.as_secs());
        let mut urls = self.running.urls().into_iter().map(|url| url + &query);
        let first = urls.next().unwrap();
        match self.kind {
            Kind::Async => {
                let builder = urls.fold(RedisMutex::builder(first), redismutex::Builder::node);
                AnyMutex::Async(builder.block_time(PATIENCE).build().unwrap())
            }
            Kind::Blocking => {
                let builder = blocking::RedisMutex::builder(first);
                let builder = urls.fold(builder, blocking::Builder::node);
                AnyMutex::Blocking(builder.block_time(PATIENCE).build().unwrap())
            }
        }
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

#[derive(Clone)]
pub(crate) enum AnyMutex {
    Async(RedisMutex),
    Blocking(blocking::RedisMutex),
}

#[derive(Debug)]
pub(crate) enum AnyGuard {
    Async(redismutex::Guard),
    Blocking(blocking::Guard),
}

/// Runs what blocks where it may.
async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.unwrap()
}

/// Changes a setting of either.
macro_rules! changed {
    ($name:ident, $value:ty) => {
        pub(crate) fn $name(self, value: $value) -> Self {
            match self {
                Self::Async(mutex) => Self::Async(mutex.$name(value)),
                Self::Blocking(mutex) => Self::Blocking(mutex.$name(value)),
            }
        }
    };
}

impl AnyMutex {
    changed!(with_block_time, Duration);
    changed!(with_expiry, Duration);
    changed!(with_renew, bool);
    changed!(with_max_hold, Duration);
    changed!(with_min_hold, Duration);
    changed!(with_label, &str);
    changed!(with_limit, u32);
    changed!(with_permits, u32);

    pub(crate) fn shared(self) -> Self {
        match self {
            Self::Async(mutex) => Self::Async(mutex.shared()),
            Self::Blocking(mutex) => Self::Blocking(mutex.shared()),
        }
    }

    pub(crate) async fn acquire(&self, key: impl AsRef<[u8]>) -> Result<AnyGuard, Error> {
        match self.clone() {
            Self::Async(mutex) => mutex.acquire(key).await.map(AnyGuard::Async),
            Self::Blocking(mutex) => {
                let key = key.as_ref().to_vec();
                aside(move || mutex.acquire(key)).await.map(AnyGuard::Blocking)
            }
        }
    }

    pub(crate) async fn try_acquire(
        &self,
        key: impl AsRef<[u8]>,
    ) -> Result<Option<AnyGuard>, Error> {
        match self.clone() {
            Self::Async(mutex) => Ok(mutex.try_acquire(key).await?.map(AnyGuard::Async)),
            Self::Blocking(mutex) => {
                let key = key.as_ref().to_vec();
                Ok(aside(move || mutex.try_acquire(key)).await?.map(AnyGuard::Blocking))
            }
        }
    }

    /// Returns one guard for each key.
    pub(crate) async fn acquire_all(&self, keys: Vec<String>) -> Result<Vec<AnyGuard>, Error> {
        Ok(match self.clone() {
            Self::Async(mutex) => {
                let guards = mutex.acquire_all(keys).await?.into_guards();
                guards.into_iter().map(AnyGuard::Async).collect()
            }
            Self::Blocking(mutex) => {
                let guards = aside(move || mutex.acquire_all(keys)).await?.into_guards();
                guards.into_iter().map(AnyGuard::Blocking).collect()
            }
        })
    }

    /// The computation returns `value`, which is kept for a minute.
    pub(crate) async fn get_or_compute(&self, key: String, value: u8) -> Result<Vec<u8>, Error> {
        let ttl = Duration::from_secs(60);
        match self.clone() {
            Self::Async(mutex) => mutex.get_or_compute(key, ttl, async move || [value]).await,
            Self::Blocking(mutex) => {
                aside(move || mutex.get_or_compute(key, ttl, || [value])).await
            }
        }
    }

    pub(crate) async fn adopt(&self, key: &str, value: &str) -> Result<AnyGuard, Error> {
        match self.clone() {
            Self::Async(mutex) => mutex.adopt(key, value).await.map(AnyGuard::Async),
            Self::Blocking(mutex) => {
                let (key, value) = (key.to_owned(), value.to_owned());
                aside(move || mutex.adopt(key, value)).await.map(AnyGuard::Blocking)
            }
        }
    }

    pub(crate) async fn extend_by_token(
        &self,
        key: &str,
        token: &str,
        expiry: Duration,
    ) -> Result<(), Error> {
        match self {
            Self::Async(mutex) => mutex.extend_by_token(key, token, expiry).await,
            Self::Blocking(mutex) => {
                tokio::task::block_in_place(|| mutex.extend_by_token(key, token, expiry))
            }
        }
    }

    pub(crate) async fn release_by_token(&self, key: &str, token: &str) -> Result<(), Error> {
        match self {
            Self::Async(mutex) => mutex.release_by_token(key, token).await,
            Self::Blocking(mutex) => {
                tokio::task::block_in_place(|| mutex.release_by_token(key, token))
            }
        }
    }

    pub(crate) async fn inspect(&self, key: &str) -> Inspection {
        match self.clone() {
            Self::Async(mutex) => mutex.inspect(key).await.unwrap(),
            Self::Blocking(mutex) => {
                let key = key.to_owned();
                aside(move || mutex.inspect(key)).await.unwrap()
            }
        }
    }

    pub(crate) async fn release_by_force(&self, key: &str) -> bool {
        match self.clone() {
            Self::Async(mutex) => mutex.release_by_force(key).await.unwrap(),
            Self::Blocking(mutex) => {
                let key = key.to_owned();
                aside(move || mutex.release_by_force(key)).await.unwrap()
            }
        }
    }
}

/// Asks a guard what it can say by itself.
macro_rules! looks {
    ($name:ident -> $value:ty) => {
        pub(crate) fn $name(&self) -> $value {
            match self {
                Self::Async(guard) => guard.$name().into(),
                Self::Blocking(guard) => guard.$name().into(),
            }
        }
    };
}

impl AnyGuard {
    looks!(value -> String);
    looks!(is_valid -> bool);
    looks!(remaining -> Duration);

    pub(crate) fn fence(&self) -> Fence {
        match self {
            Self::Async(guard) => guard.fence(),
            Self::Blocking(guard) => guard.fence(),
        }
        .expect("servers with scripts give fences")
    }

    pub(crate) async fn release(self) -> Result<(), Error> {
        match self {
            Self::Async(guard) => guard.release().await,
            Self::Blocking(guard) => aside(move || guard.release()).await,
        }
    }

    pub(crate) async fn extend(&mut self, expiry: Duration) -> Result<(), Error> {
        match self {
            Self::Async(guard) => guard.extend(expiry).await,
            Self::Blocking(guard) => tokio::task::block_in_place(|| guard.extend(expiry)),
        }
    }

    pub(crate) async fn downgrade(self) -> Result<Self, Error> {
        Ok(match self {
            Self::Async(guard) => Self::Async(guard.downgrade().await?),
            Self::Blocking(guard) => Self::Blocking(aside(move || guard.downgrade()).await?),
        })
    }

    pub(crate) fn refund(&self) {
        match self {
            Self::Async(guard) => guard.refund(),
            Self::Blocking(guard) => guard.refund(),
        }
    }

    pub(crate) fn leak(self) {
        match self {
            Self::Async(guard) => guard.leak(),
            Self::Blocking(guard) => guard.leak(),
        }
    }

    /// Whether it is lost within that time.
    pub(crate) async fn lost_within(&self, patience: Duration) -> bool {
        match self {
            Self::Async(guard) => tokio::time::timeout(patience, guard.lost()).await.is_ok(),
            Self::Blocking(guard) => tokio::task::block_in_place(|| guard.lost_within(patience)),
        }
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
