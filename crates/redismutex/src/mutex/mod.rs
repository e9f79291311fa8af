//! The async API.

// rustdoc lists methods in the order of their modules, so `acquire` stays first.
mod acquire;
pub(crate) mod acquire_all;
pub(crate) mod builder;
pub(crate) mod detached;
pub(crate) mod flight;
pub(crate) mod inner;
pub(crate) mod leader;
pub(crate) mod optional;
pub(crate) mod requests;

#[cfg(doc)]
use self::builder::Builder;
use crate::inspect::all::{Inspections, OwnedLock, inspect_all, inspect_owned};
use crate::mutex::inner::MutexInner;
use crate::once::once;
use crate::{Cause, Error, Holder, Inspection, MultiGuard, Once, Schedule, Turn};
use redismutex_core::quorum::InspectGoal;
use std::fmt;
use std::time::Duration;

/// The methods that the async and the blocking mutex share, mostly to override a setting.
macro_rules! mutex_settings {
    () => {
        $crate::mutex::builder::simple_settings!(mutex);

        /// The faults of this mutex's waits, for the log of the Python package.
        #[doc(hidden)]
        pub fn wait_faults(&self) -> &std::sync::Arc<redismutex_core::engine::WaitFaults> {
            self.0.client.servers.wait_faults()
        }

        /// Whether one server has both keys, which include any prefix. For the log of outages.
        #[doc(hidden)]
        pub fn is_same_server(&self, one: &[u8], other: &[u8]) -> bool {
            use redismutex_core::protocol::LockKeys;
            match (LockKeys::of(one), LockKeys::of(other)) {
                (Ok(one), Ok(other)) => self.0.client.servers.is_same_server(&one, &other),
                _ => false,
            }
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
        /// Without renewal, the builder refuses an `expiry` below a `block_time` that you have set;
        /// this method allows it.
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
        /// key at a time. An ordinary `acquire` is the write lock. No I/O.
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
        ///
        /// A try that fails uses the token up too, as when `try_acquire` finds the lock busy, and
        /// the next try has a random token. A try that fails or is cancelled releases whatever its
        /// token holds, so a holder must extend or [adopt](Self::adopt) its lock instead.
        ///
        /// If you give the same token again, the call first waits for the releases that this mutex
        /// and its clones still have to send for it. If the server was silent, that can take one
        /// lease. Meanwhile the call fails with [`Error::Unavailable`], after at least 2 s.
        #[must_use]
        pub fn with_value(self, value: impl Into<String>) -> Self {
            Self(self.0.with_value(value.into().into()))
        }

        /// As [`with_value`](Self::with_value), for the command line, which must know its token
        /// only while it waits. If all keys of `acquire_all` are free, they may share another one.
        #[doc(hidden)]
        #[must_use]
        pub fn with_waiting_value(self, value: impl Into<String>) -> Self {
            Self(self.0.with_waiting_value(value.into().into()))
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
        #[doc(hidden)]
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
    /// match mutex.once("report", Duration::from_hours(1)).await? {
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
    /// - After a change of the schedule, its first period is skipped if the last run was due at or
    ///   after that period's start. Going from hourly to daily at noon gives no further run on that
    ///   day.
    /// - If the server's clock is set back, there is no run until the clock has passed the last
    ///   one.
    /// - A host that waits for the lock notices within a second that `max_late` has passed.
    ///   `max_late` does not limit the retries of a run that started in time.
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
    /// holder waits until the lease has ended. Up to one of the two seconds also lets the
    /// background's events, such as a loss, reach the `tracing` subscriber.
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
        Ok(self.inspect_for(key.as_ref(), InspectGoal::Holder).await?.holder)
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

    /// [`inspect`](Self::inspect) with one waiter at most, and with any goal for a quorum. For
    /// the Python package and the command line.
    #[doc(hidden)]
    pub async fn inspect_for(&self, key: &[u8], goal: InspectGoal) -> Result<Inspection, Error> {
        self.0.inspect_for(&self.0.prefixed(key), goal).await
    }

    /// Checks many locks in one round trip, each a key and an owner token. For the Python package.
    #[doc(hidden)]
    pub async fn inspect_owned(&self, locks: &[OwnedLock]) -> Result<Inspections, Error> {
        Ok(inspect_owned(&self.0, locks).await)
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

    mutex_settings!();
}

impl fmt::Debug for RedisMutex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RedisMutex({})", self.0.client.address())
    }
}
