//! The async API.

pub(crate) mod acquire_all;
pub(crate) mod builder;
pub(crate) mod detached;
pub(crate) mod flight;
pub(crate) mod inner;
pub(crate) mod leader;
pub(crate) mod requests;

use self::builder::{Builder, BuilderConfig};
use crate::inspect::all::inspect_all;
use crate::mutex::acquire_all::{acquire_all, try_acquire_all};
use crate::mutex::inner::MutexInner;
use crate::once::once;
use crate::{Cause, Error, Guard, Holder, Inspection, MultiGuard, Once, Schedule, Turn};
use std::fmt;
use std::time::Duration;

/// The methods that the async and the blocking mutex share, mostly to override a setting.
macro_rules! mutex_settings {
    () => {
        $crate::mutex::builder::plain_settings!(mutex);

        /// The faults of this mutex's waits, for the log of the Python package.
        #[doc(hidden)]
        pub fn wait_faults(&self) -> &std::sync::Arc<redismutex_core::engine::WaitFaults> {
            self.0.client.servers.wait_faults()
        }

        /// This mutex with all its settings replaced, for the Python package.
        #[doc(hidden)]
        #[must_use]
        pub fn with_settings(mut self, settings: redismutex_core::Settings) -> Self {
            self.0.settings = settings.into();
            self
        }

        /// This mutex with another `expiry`, which is how long a grant lasts on the server. `None`
        /// restores the default. No I/O.
        ///
        /// Without renewal, the builder refuses an `expiry` below `block_time`; this method allows
        /// it.
        #[must_use]
        pub fn with_expiry(self, expiry: impl Into<Option<Duration>>) -> Self {
            Self(self.0.with_expiry(expiry.into()))
        }

        /// This mutex with another `max_hold`, or with no limit. No I/O.
        #[must_use]
        pub fn with_max_hold(self, max_hold: impl Into<Option<Duration>>) -> Self {
            Self(self.0.changed(|settings| settings.max_hold = max_hold.into()))
        }

        /// This mutex as a semaphore: up to `limit` permits of a key are held at a time. `None`
        /// makes it a mutex again. No I/O.
        ///
        /// No limit is stored. The smallest one among the holders and the newcomer counts.
        #[must_use]
        pub fn with_limit(self, limit: impl Into<Option<u32>>) -> Self {
            Self(self.0.changed(|settings| settings.share.limit = limit.into()))
        }

        /// This semaphore with another number of permits for each acquisition; 1 unless set. More
        /// than the limit is an error at `acquire`. No I/O.
        #[must_use]
        pub fn with_permits(self, permits: u32) -> Self {
            Self(self.0.changed(|settings| settings.share.permits = Some(permits)))
        }

        /// This mutex as the read side of a read-write lock: any number of such acquisitions hold a
        /// key at a time. A plain `acquire` is the write lock. No I/O.
        #[must_use]
        pub fn shared(self) -> Self {
            self.with_shared(true)
        }

        /// This mutex as the read side ([`shared`](Self::shared)) or as the write side. No I/O.
        #[must_use]
        pub fn with_shared(self, shared: bool) -> Self {
            Self(self.0.changed(|settings| settings.share.is_shared = shared))
        }

        /// This mutex with an owner token of your own for its next acquisition; later ones have
        /// random tokens again. No I/O.
        ///
        /// Two acquisitions with the same token both get the lock, so use a new token for each job.
        /// A job that is restarted after a crash may use its old token, and gets its lock back at
        /// once.
        #[must_use]
        pub fn with_value(self, value: impl Into<String>) -> Self {
            Self(self.0.with_value(value.into().into()))
        }

        /// This mutex with another [`Builder::prefix`], which replaces the current one. No I/O.
        #[must_use]
        pub fn with_prefix(self, prefix: impl AsRef<[u8]>) -> Self {
            Self(self.0.with_prefix(prefix.as_ref()))
        }

        fn multi_guard(&self, guards: Vec<$crate::guard::inner::GuardInner>) -> MultiGuard {
            MultiGuard::new(guards, self.0.prefix.as_deref().map_or(0, <[u8]>::len))
        }

        /// The servers' URLs without passwords, for messages and logs.
        pub fn address(&self) -> &str {
            self.0.client.address()
        }

        /// The longest time for which a holder relies on one reply, for the command line.
        #[doc(hidden)]
        pub fn reply_validity(&self) -> Duration {
            self.0.client.servers.reply_validity()
        }

        /// Checks that a lock may be extended to `expiry`, without asking the server.
        ///
        /// # Errors
        /// [`Error::Config`] if `expiry` is shorter than 10 ms or longer than ten years.
        pub fn check_expiry(&self, expiry: Duration) -> Result<(), Error> {
            $crate::guard::inner::check_expiry(expiry)
        }
    };
}
#[cfg(feature = "blocking")]
pub(crate) use mutex_settings;

/// A distributed mutex for async code: a connection and settings. Cheap to clone; it holds no locks
/// itself.
///
/// Clones share two connections, however many keys, waiters and guards there are. Programs without
/// an executor use [`blocking::RedisMutex`](crate::blocking::RedisMutex) instead.
///
/// ```no_run
/// # async fn run() -> Result<(), redismutex::Error> {
/// let mutex = redismutex::RedisMutex::connect("redis://localhost:6379/1").await?;
/// let guard = mutex.acquire("YOUR-MUTEX-KEY").await?;
/// println!("{} {:?}", guard.key(), guard.fence());
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct RedisMutex(pub(crate) MutexInner);

impl RedisMutex {
    mutex_settings!();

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
        Builder(BuilderConfig::new(url.into()))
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
    /// If cancelled, the lock may have been released.
    pub async fn adopt(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<str>,
    ) -> Result<Guard, Error> {
        self.0.adopt(&self.0.prefixed(key.as_ref()), value.as_ref()).await.map(Guard)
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

    /// Lets only one caller run in each period, however many hosts call this. Periods follow the
    /// server's clock.
    ///
    /// The run holds an ordinary lock on `key`, so runs never overlap. The start is recorded
    /// atomically with the decision to run: if the host dies, the run is not repeated, unless
    /// [`Schedule::retries`] allows it. The lock is exclusive even if this mutex is a semaphore or
    /// a read lock.
    ///
    /// ```no_run
    /// # async fn run(mutex: redismutex::RedisMutex, report: impl AsyncFn() -> bool) -> Result<(), redismutex::Error> {
    /// use redismutex::Once;
    /// use std::time::Duration;
    ///
    /// match mutex.once("report", Duration::from_secs(3600)).await? {
    ///     Once::Run(turn) => {
    ///         let is_done = report().await;
    ///         turn.finish(if is_done { 0 } else { 1 }).await?;
    ///     }
    ///     Once::Done { last, next, .. } => println!("{:?} had this turn; the next is at {next:?}",
    ///     last.label),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire): [`Error::BlockTimeExceeded`] if an earlier run, or
    /// another holder of this lock, goes on for longer. [`Error::Config`] for an invalid schedule,
    /// and if several servers vote.
    ///
    /// # Cancel safety
    /// As for [`acquire`](Self::acquire). If cancelled just as the run begins, the period's turn is
    /// used up.
    pub async fn once(
        &self,
        key: impl AsRef<[u8]>,
        schedule: impl Into<Schedule>,
    ) -> Result<Once, Error> {
        once(&self.0, &self.0.prefixed(key.as_ref()), &schedule.into(), Turn::new).await
    }

    /// Waits up to two seconds for the releases that this mutex and its clones have left to the
    /// background, such as those of dropped guards and cancelled calls. Guards that are still held
    /// are not touched.
    ///
    /// Call this before the process exits. Otherwise a release may never be sent, and the next
    /// holder waits until the lease has ended.
    ///
    /// Returns whether the server has confirmed all such releases since the last call.
    ///
    /// # Cancel safety
    /// Cancel safe: the releases go on in the background.
    pub async fn flush(&self) -> bool {
        self.0.client.flush().await
    }

    /// The error that currently delays an acquisition of `key`, or `None` while the server answers.
    ///
    /// Covers this mutex and its clones, and sends no request:
    ///
    /// ```no_run
    /// # async fn run(mutex: redismutex::RedisMutex) {
    /// let waiting = tokio::spawn({
    ///     let mutex = mutex.clone();
    ///     async move { mutex.acquire("import").await }
    /// });
    /// tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    /// if let Some(cause) = mutex.wait_trouble("import") {
    ///     eprintln!("still waiting: {cause}");
    /// }
    /// # drop(waiting);
    /// # }
    /// ```
    pub fn wait_trouble(&self, key: impl AsRef<[u8]>) -> Option<Cause> {
        self.0.wait_trouble(&self.0.prefixed(key.as_ref()))
    }

    /// The current holder of `key`, for diagnostics.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the server did not answer; [`Error::Denied`] if it refuses this
    /// user.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn holder(&self, key: impl AsRef<[u8]>) -> Result<Option<Holder>, Error> {
        Ok(self.inspect(key).await?.holder)
    }

    /// The current holder and waiters of `key`, for diagnostics.
    ///
    /// # Errors
    /// As for [`holder`](Self::holder).
    ///
    /// # Cancel safety
    /// As for [`holder`](Self::holder).
    pub async fn inspect(&self, key: impl AsRef<[u8]>) -> Result<Inspection, Error> {
        self.0.inspect(&self.0.prefixed(key.as_ref())).await
    }

    /// [`inspect`](Self::inspect) for many locks in one round trip, with the first waiter of each.
    /// The results are in the order of `keys`. Pass up to a few hundred keys at a time.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no server can be reached. The error of a single lock, as on a
    /// shard that is down, is returned as its element of the list.
    ///
    /// # Cancel safety
    /// As for [`holder`](Self::holder).
    pub async fn inspect_all(
        &self,
        keys: &[impl AsRef<[u8]>],
    ) -> Result<Vec<Result<Inspection, Error>>, Error> {
        let keys = self.0.all_prefixed(keys);
        inspect_all(&self.0, &keys).await
    }

    /// Releases the lock of `key`, whoever holds it, so that the next waiter gets it. Returns
    /// whether the lock was held.
    ///
    /// For emergencies. The holder notices only at its next renewal, or when a store refuses its
    /// fence.
    ///
    /// # Errors
    /// As for [`holder`](Self::holder).
    ///
    /// # Cancel safety
    /// If cancelled, the lock may or may not have been released.
    pub async fn release_by_force(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        self.0.release_by_force(&self.0.prefixed(key.as_ref())).await
    }
}

impl fmt::Debug for RedisMutex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RedisMutex({})", self.0.client.address())
    }
}
