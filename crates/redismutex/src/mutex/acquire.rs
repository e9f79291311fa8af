//! The methods that connect and take a lock.

use super::acquire_all::{acquire_all, try_acquire_all};
use super::builder::{Builder, BuilderConfig};
use crate::{Address, Error, Guard, MultiGuard, RedisMutex};
use std::time::Duration;

impl RedisMutex {
    /// Connects with the default settings: `block_time` 5 s, `delay` 0.5 s, `expiry` 7 s, renewal
    /// on.
    ///
    /// # Errors
    /// As [`Builder::connect`].
    pub async fn connect(url: impl Into<String>) -> Result<Self, Error> {
        Self::builder(url).connect().await
    }

    /// Returns a builder with the default settings. The URL selects the topology:
    ///
    /// - `redis://user:password@host:6379/0` or `redis+unix:///path`: one server;
    /// - `redis+sentinel://host1,host2,host3/service/0`: Sentinel;
    /// - `redis+cluster://host1,host2`: a cluster.
    ///
    /// `rediss` in place of `redis` turns on TLS. [`Builder::node`] makes a quorum.
    pub fn builder(url: impl Into<String>) -> Builder {
        Builder(BuilderConfig::new(Ok(url.into())))
    }

    /// Returns a builder for servers that your configuration has in fields instead of a URL.
    pub fn builder_for(address: &Address) -> Builder {
        Builder(BuilderConfig::new(address.to_url()))
    }

    /// Acquires the lock of `key`, queueing for up to `block_time`.
    ///
    /// Waiters get the lock in order of arrival.
    ///
    /// # Errors
    /// [`Error::BlockTimeExceeded`] if the lock stayed busy; [`Error::Unavailable`] if the server
    /// did not answer; [`Error::Denied`] if it refuses this user; [`Error::Config`] if the settings
    /// or the key are invalid.
    ///
    /// # Cancel safety
    /// Dropping the future leaves no key and no place in the queue behind.
    pub async fn acquire(&self, key: impl AsRef<[u8]>) -> Result<Guard, Error> {
        self.0.acquire(&self.0.prefixed(key.as_ref())).await.map(Guard)
    }

    /// Acquires the lock of `key` if it is free: `None` if it is busy. Does not overtake waiters.
    ///
    /// Keep the guard: `mutex.try_acquire("key").await?;` releases the lock at the semicolon.
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire), except [`Error::BlockTimeExceeded`].
    ///
    /// # Cancel safety
    /// As for [`acquire`](Self::acquire).
    pub async fn try_acquire(&self, key: impl AsRef<[u8]>) -> Result<Option<Guard>, Error> {
        Ok(self.0.try_acquire(&self.0.prefixed(key.as_ref())).await?.map(Guard))
    }

    /// Acquires the locks of all `keys` or of none, waiting for up to `block_time` in total.
    ///
    /// The keys are sorted by their bytes and duplicates are removed, so callers that name them in
    /// different orders cannot deadlock. They may be in different cluster slots. Free keys on one
    /// server take one round trip. While a key is busy, the keys before it stay locked, and
    /// are renewed even if renewal is off.
    ///
    /// After [`with_value`](Self::with_value) every key gets that token, and each takes its own
    /// round trip.
    ///
    /// A key's `max_hold` counts from when that key was taken, so it includes the wait for later
    /// keys. `limit` or `shared` applies to every key of the call.
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire); the error names the key. [`Error::Config`] if `keys` is
    /// empty. [`Error::Lost`] if one lock is lost during the wait for another.
    ///
    /// # Cancel safety
    /// Dropping the future leaves no key and no place in a queue behind.
    pub fn acquire_all(
        &self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> impl Future<Output = Result<MultiGuard, Error>> + Send {
        // Copy the keys now, so that the future is `Send` whatever the iterator is.
        let keys = self.0.all_prefixed(keys);
        async move { acquire_all(&self.0, &keys).await.map(|all| self.multi_guard(all)) }
    }

    /// Acquires the locks of all `keys` if all are free: `None` if any is busy.
    ///
    /// # Errors
    /// As for [`acquire_all`](Self::acquire_all), except [`Error::BlockTimeExceeded`].
    ///
    /// # Cancel safety
    /// As for [`acquire_all`](Self::acquire_all).
    pub fn try_acquire_all(
        &self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> impl Future<Output = Result<Option<MultiGuard>, Error>> + Send {
        let keys = self.0.all_prefixed(keys);
        async move { Ok(try_acquire_all(&self.0, &keys).await?.map(|all| self.multi_guard(all))) }
    }

    /// Takes over the lock that another process holds and handed over by [`Guard::into_value`].
    /// Does not acquire a free lock.
    ///
    /// The lock gets a new owner token, so a value can be adopted only once. If a queue delivers a
    /// job twice, the second worker gets [`Error::Lost`], as does the previous holder.
    ///
    /// With a [`prefix`](Builder::prefix), `key` may also be [`Guard::key`], which has the prefix
    /// already. That takes a second try.
    ///
    /// ```no_run
    /// # async fn run(mutex: redismutex::RedisMutex) -> Result<(), redismutex::Error> {
    /// // A web process takes the lock, and hands it to the worker that does the job.
    /// let value = mutex.acquire("report").await?.into_value();
    /// // The worker, before the lease ends:
    /// let guard = mutex.adopt("report", value).await?;
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Lost`] if the lock is not held by this owner token. Otherwise as for
    /// [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    /// If the call fails or is cancelled, the lock may have been released. The exception is a new
    /// token that equals the old one, as in `with_value(token).adopt(key, token)`.
    pub async fn adopt(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<str>,
    ) -> Result<Guard, Error> {
        self.0.adopt(key.as_ref(), value.as_ref()).await.map(Guard)
    }

    /// Sets the lease of the lock that `token` holds to `expiry` from now, for a program that keeps
    /// the owner token instead of a guard. The token comes from [`Guard::into_value`], or is the
    /// one that you gave to [`with_value`](Self::with_value).
    ///
    /// With a [`prefix`](Builder::prefix), `key` may also be [`Guard::key`], unless you chose the
    /// token. That takes a second try.
    ///
    /// Count the lease from before the call. With [`Builder::acknowledged_by`], the call waits for
    /// the replicas. Nothing restores such a lock if the server forgets it, and nothing but this
    /// call tells you of a loss. [The page on switching](crate::guide::switching) has an example.
    ///
    /// # Errors
    /// [`Error::Lost`] if `token` does not hold the lock. After [`Error::Unavailable`], the lock
    /// has either its old lease or the new one. [`Error::Denied`] and [`Error::Config`] as for
    /// [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    /// The call never releases the lock, whether it fails or is cancelled.
    pub async fn extend_by_token(
        &self,
        key: impl AsRef<[u8]>,
        token: impl AsRef<str>,
        expiry: Duration,
    ) -> Result<(), Error> {
        self.0.extend_or_release(key.as_ref(), token.as_ref(), Some(expiry)).await
    }

    /// Releases the lock that `token` holds, and hands it to the next waiter. `min_hold` does not
    /// apply. `key` is as for [`extend_by_token`](Self::extend_by_token).
    ///
    /// The release is never retried after the call has returned or was dropped, so you may use the
    /// token again.
    ///
    /// # Errors
    /// As for [`extend_by_token`](Self::extend_by_token). After [`Error::Unavailable`], the lock
    /// may stay until its lease ends, unless you call this again.
    ///
    /// # Cancel safety
    /// If cancelled, the lock may or may not have been released.
    pub async fn release_by_token(
        &self,
        key: impl AsRef<[u8]>,
        token: impl AsRef<str>,
    ) -> Result<(), Error> {
        self.0.extend_or_release(key.as_ref(), token.as_ref(), None).await
    }

    /// Acquires the lock, runs `work` until it is done or the lock is lost, and releases the lock.
    ///
    /// This is [`acquire`](Self::acquire) and then [`Guard::run`]. Call those two if the work needs
    /// its fencing token.
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire) and [`Guard::run`].
    ///
    /// # Cancel safety
    /// If cancelled, `work` is dropped and the lock is released.
    pub async fn with<T, W>(&self, key: impl AsRef<[u8]>, work: W) -> Result<T, Error>
    where
        W: AsyncFnOnce() -> T,
    {
        let guard = self.acquire(key).await?;
        guard.run(|_| work()).await
    }

    /// [`with`](Self::with) for work that can fail. An error of the work takes precedence over one
    /// of the release.
    ///
    /// ```no_run
    /// # async fn copy() -> Result<u64, std::io::Error> { Ok(0) }
    /// # async fn run(mutex: redismutex::RedisMutex) -> Result<(), Box<dyn std::error::Error>> {
    /// let copied: Result<u64, Box<dyn std::error::Error>> =
    ///     mutex.try_with("backup", async || Ok(copy().await?)).await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error of `work`. Otherwise as for [`with`](Self::with).
    ///
    /// # Cancel safety
    /// As for [`with`](Self::with).
    pub async fn try_with<T, E, W>(&self, key: impl AsRef<[u8]>, work: W) -> Result<T, E>
    where
        W: AsyncFnOnce() -> Result<T, E>,
        E: From<Error>,
    {
        let guard = self.acquire(key).await?;
        guard.try_run(|_| work()).await
    }
}
