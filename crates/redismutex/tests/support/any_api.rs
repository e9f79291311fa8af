//! Wraps the async and the blocking API in one interface, so that each test is written once.

use redismutex::{Builder, Error, Fence, Inspection, RedisMutex, blocking};
use std::time::Duration;
use tokio::runtime::Handle;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Async,
    Blocking,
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

/// Runs what blocks where it may: outside a runtime, that is the caller's thread.
async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match Handle::try_current() {
        Ok(runtime) => runtime.spawn_blocking(work).await.unwrap(),
        Err(_) => work(),
    }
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
    changed!(with_delay, Duration);
    changed!(with_renew, bool);
    changed!(with_max_hold, Duration);
    changed!(with_min_hold, Duration);
    changed!(with_label, &str);
    changed!(with_limit, u32);
    changed!(with_permits, u32);

    /// Does not connect yet.
    pub(crate) fn new(kind: Kind, builder: Builder) -> Self {
        match kind {
            Kind::Async => Self::Async(builder.build().unwrap()),
            Kind::Blocking => Self::Blocking(builder.into_blocking().build().unwrap()),
        }
    }

    pub(crate) async fn connect(kind: Kind, builder: Builder) -> Self {
        match kind {
            Kind::Async => Self::Async(builder.connect().await.unwrap()),
            Kind::Blocking => {
                Self::Blocking(aside(move || builder.into_blocking().connect()).await.unwrap())
            }
        }
    }

    pub(crate) fn wait_trouble(&self, key: &str) -> Option<String> {
        let cause = match self {
            Self::Async(mutex) => mutex.wait_trouble(key),
            Self::Blocking(mutex) => mutex.wait_trouble(key),
        };
        cause.map(|cause| cause.to_string())
    }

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
                Self::Async(guard) => guard.$name(),
                Self::Blocking(guard) => guard.$name(),
            }
        }
    };
}

impl AnyGuard {
    looks!(value -> &str);
    looks!(is_valid -> bool);
    looks!(remaining -> Duration);
    looks!(fence -> Option<Fence>);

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
