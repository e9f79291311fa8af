//! The methods that connect and take a lock.

use super::{Builder, Guard, MultiGuard, RedisMutex};
use crate::mutex::acquire_all::{acquire_all, try_acquire_all};
use crate::mutex::builder::BuilderConfig;
use crate::{Address, Error};
use std::time::Duration;

impl RedisMutex {
    /// Connects with the default settings: `block_time` 5 s, `delay` 0.5 s, `expiry` 7 s, renewal
    /// on.
    ///
    /// # Errors
    /// As [`crate::Builder::connect`].
    pub fn connect(url: impl Into<String>) -> Result<Self, Error> {
        Self::builder(url).connect()
    }

    /// Returns a builder with the default settings.
    pub fn builder(url: impl Into<String>) -> Builder {
        Builder(BuilderConfig::new(Ok(url.into())))
    }

    /// Returns a builder for servers that your configuration has in fields instead of a URL.
    pub fn builder_for(address: &Address) -> Builder {
        Builder(BuilderConfig::new(address.to_url()))
    }

    /// Acquires the lock of `key`, queueing for up to `block_time`.
    ///
    /// # Errors
    /// As [`crate::RedisMutex::acquire`].
    pub fn acquire(&self, key: impl AsRef<[u8]>) -> Result<Guard, Error> {
        self.wait(self.0.acquire(&self.0.prefixed(key.as_ref()))).map(Guard)
    }

    /// Acquires the lock of `key` if it is free: `None` if it is busy.
    ///
    /// Keep the guard: `mutex.try_acquire("key")?;` releases the lock at the semicolon.
    ///
    /// # Errors
    /// As [`crate::RedisMutex::try_acquire`].
    pub fn try_acquire(&self, key: impl AsRef<[u8]>) -> Result<Option<Guard>, Error> {
        Ok(self.wait(self.0.try_acquire(&self.0.prefixed(key.as_ref())))?.map(Guard))
    }

    /// Acquires the locks of all `keys` or of none, waiting for up to `block_time` in total.
    ///
    /// # Errors
    /// As [`crate::RedisMutex::acquire_all`].
    pub fn acquire_all(
        &self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<MultiGuard, Error> {
        self.wait(acquire_all(&self.0, &self.0.all_prefixed(keys))).map(|all| self.multi_guard(all))
    }

    /// Acquires the locks of all `keys` if all are free: `None` if any is busy.
    ///
    /// # Errors
    /// As [`crate::RedisMutex::try_acquire_all`].
    pub fn try_acquire_all(
        &self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Option<MultiGuard>, Error> {
        Ok(self
            .wait(try_acquire_all(&self.0, &self.0.all_prefixed(keys)))?
            .map(|all| self.multi_guard(all)))
    }

    /// Takes over the lock that another process holds and handed over by [`Guard::into_value`].
    /// Does not acquire a free lock.
    ///
    /// # Errors
    /// As [`crate::RedisMutex::adopt`].
    pub fn adopt(&self, key: impl AsRef<[u8]>, value: impl AsRef<str>) -> Result<Guard, Error> {
        self.wait(self.0.adopt(key.as_ref(), value.as_ref())).map(Guard)
    }

    /// Sets the lease of the lock that `token` holds to `expiry` from now. Never releases the lock.
    ///
    /// # Errors
    /// As [`crate::RedisMutex::extend_by_token`].
    pub fn extend_by_token(
        &self,
        key: impl AsRef<[u8]>,
        token: impl AsRef<str>,
        expiry: Duration,
    ) -> Result<(), Error> {
        self.wait(self.0.extend_or_release(key.as_ref(), token.as_ref(), Some(expiry)))
    }

    /// Releases the lock that `token` holds. The release is not retried after the call.
    ///
    /// # Errors
    /// As [`crate::RedisMutex::release_by_token`].
    pub fn release_by_token(
        &self,
        key: impl AsRef<[u8]>,
        token: impl AsRef<str>,
    ) -> Result<(), Error> {
        self.wait(self.0.extend_or_release(key.as_ref(), token.as_ref(), None))
    }

    /// Acquires the lock, runs `work`, and releases the lock. Losing the lock cannot stop `work`,
    /// so it should check [`Guard::is_valid`] before each critical step.
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire). [`Error::Lost`] if the lock was no longer ours when
    /// `work` ended; then its value is dropped. If the server does not answer the release, the
    /// value is returned anyway.
    pub fn with<T>(
        &self,
        key: impl AsRef<[u8]>,
        work: impl FnOnce(&Guard) -> T,
    ) -> Result<T, Error> {
        self.try_with(key, |guard| Ok(work(guard)))
    }

    /// [`with`](Self::with) for work that can fail. An error of the work takes precedence over one
    /// of the release.
    ///
    /// # Errors
    /// The error of `work`. Otherwise as for [`with`](Self::with).
    pub fn try_with<T, E: From<Error>>(
        &self,
        key: impl AsRef<[u8]>,
        work: impl FnOnce(&Guard) -> Result<T, E>,
    ) -> Result<T, E> {
        let guard = self.acquire(key)?;
        let outcome = work(&guard);
        guard.finish_work(outcome)
    }
}
