//! The guard of the async API.

pub(crate) mod downgrade;
pub(crate) mod inner;
pub(crate) mod lease;
pub(crate) mod multi;
mod watch;

use self::downgrade::DowngradeError;
use crate::guard::inner::GuardInner;
use crate::{Error, Fence, Key, Lease};
use std::fmt;
use std::time::Duration;

/// The methods that the async and the blocking guard share. None sends a request.
macro_rules! guard_getters {
    () => {
        /// The key that is locked.
        pub fn key(&self) -> &Key {
            self.0.key()
        }

        /// The owner token stored under the key. It proves ownership, so do not log it.
        pub fn value(&self) -> &str {
            self.0.value()
        }

        /// The fencing token of this grant; `None` if the server does not allow scripts.
        pub fn fence(&self) -> Option<Fence> {
            self.0.engine_lease().fence
        }

        /// The time until the lease ends; zero once it has ended or the lock is lost.
        ///
        /// It is measured from before the request was sent, less one percent for clock drift, so
        /// the server does not end the lease earlier. A lease that is longer than `longest_lease`
        /// (60 s unless set) is lost sooner if the server stops answering; see
        /// [`Lease::valid_for`].
        pub fn remaining(&self) -> Duration {
            self.lease().remaining()
        }

        /// Whether the lock is guaranteed to be ours now. It compares the deadline with the clock,
        /// so it is right even just after the process has stalled. `false` in a forked child.
        ///
        /// The process may stall right after this check. If a late write would do harm, pass
        /// [`fence`](Self::fence) to the store that you write to.
        #[must_use]
        pub fn is_valid(&self) -> bool {
            self.0.is_valid()
        }

        /// The lease, for another thread or task that watches it.
        pub fn lease(&self) -> Lease {
            self.0.lease()
        }

        /// A [`CancellationToken`] that is cancelled when the lock is lost, but not when it is
        /// released; see [`Lease::cancellation_token`]. A spawned task needs
        /// [`Lease::ended_token`].
        ///
        /// [`CancellationToken`]: tokio_util::sync::CancellationToken
        #[cfg(feature = "tokio-util")]
        pub fn cancellation_token(&self) -> tokio_util::sync::CancellationToken {
            self.0.lease().cancellation_token()
        }

        /// Cancels this acquisition's [`min_hold`](crate::Builder::min_hold), so that the release
        /// or the drop frees the lock or permit at once. Until then it is still held.
        pub fn refund(&self) {
            self.lease().keep_for(Duration::ZERO);
        }

        /// Forgets the guard: the lock stays taken until its expiry, without renewal.
        pub fn leak(self) {
            self.0.leak();
        }

        /// Forgets the guard and returns its owner token. Another process takes over the lock by
        /// passing that token to `adopt` before the lease ends.
        pub fn into_value(self) -> String {
            let value = self.value().to_owned();
            self.leak();
            value
        }

        /// For Python's `Lock`: whether a drop leaves the lock on the server.
        #[doc(hidden)]
        pub fn is_timed(&self) -> bool {
            self.0.is_timed()
        }

        /// For Python's `Lock`: changes what the guard does without being asked.
        #[doc(hidden)]
        pub fn set_mode(&mut self, mode: redismutex_core::engine::HoldMode) {
            self.0.set_mode(mode);
        }

        /// For Python's `Lock`: renews a timed lock for at most `time` from now.
        #[doc(hidden)]
        pub fn renew_for(&mut self, time: Duration) {
            self.0.renew_for(time);
        }

        /// For the Python package: turns the renewal of a held lock on or off.
        #[doc(hidden)]
        pub fn set_renewal(&mut self, renews: bool) {
            self.0.set_renewal(renews);
        }
    };
}
#[cfg(feature = "blocking")]
pub(crate) use guard_getters;

/// A lock that is yours until you release it, drop this, or lose it.
///
/// Dropping a guard sends the release and does not wait for the reply. If the request fails, it is
/// retried in the background until the lease has ended. Call [`release`](Self::release) to learn
/// whether the lock was still yours. Except on Windows, a thread that ends waits briefly for the
/// replies to its drops.
///
/// [`run`](Self::run) stops work when the lock is lost. To do that by hand:
///
/// ```no_run
/// # async fn run(mutex: redismutex::RedisMutex, work: impl Future<Output = ()>) -> Result<(), redismutex::Error> {
/// let guard = mutex.acquire("import").await?;
/// tokio::select! {
///     biased; // Check for a loss before each step of the work.
///     () = guard.lost() => eprintln!("lost the lock: stopped"),
///     () = work => guard.release().await?,
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "if unused the lock is released at once"]
pub struct Guard(pub(crate) GuardInner);

impl Guard {
    guard_getters!();

    /// Runs `work` until it is done or the lock is lost, and releases the lock. `work` gets the
    /// [`Lease`], which has the [fencing token](Lease::fence).
    ///
    /// ```no_run
    /// # async fn save(fence: Option<redismutex::Fence>) {}
    /// # async fn run(mutex: redismutex::RedisMutex) -> Result<(), redismutex::Error> {
    /// if let Some(guard) = mutex.try_acquire("report").await? {
    ///     guard.run(async |lease| save(lease.fence()).await).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The clock is read before each poll of `work`, so a process that has stalled past its lease
    /// does not get past the next `.await` that waits. The step in which the stall fell still ends;
    /// only a store that checks the fence can refuse its write. Tasks and threads that `work`
    /// spawned are not stopped: let them await [`Lease::ended`].
    ///
    /// # Errors
    /// [`Error::Lost`] if the lock was lost: then `work` was dropped at its next await, or had
    /// ended already and its value is dropped. If the server does not answer the release, the value
    /// is returned anyway: `work` was done under the lock, and the release is retried in the
    /// background.
    ///
    /// # Cancel safety
    /// If cancelled, `work` is dropped and the lock is released.
    pub async fn run<F: Future>(self, work: impl FnOnce(Lease) -> F) -> Result<F::Output, Error> {
        let value = self.lease().run(work).await?;
        self.0.release_after_work().await.map(|()| value)
    }

    /// [`run`](Self::run) for work that can fail. An error of the work takes precedence over one of
    /// the release.
    ///
    /// # Errors
    /// The error of `work`. Otherwise as for [`run`](Self::run).
    ///
    /// # Cancel safety
    /// As for [`run`](Self::run).
    pub async fn try_run<T, E, F>(self, work: impl FnOnce(Lease) -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let outcome = self.lease().run(work).await?;
        self.0.finish_work(outcome).await
    }

    /// Completes when the lock is lost, before the server can grant it to another client: at the
    /// deadline if renewal cannot reach the server, or as soon as a renewal finds the key deleted
    /// or overwritten.
    ///
    /// The future does not borrow the guard. After a release it never completes, so a spawned task
    /// awaits [`Lease::ended`] instead. Each poll reads the clock, so put it first in a `biased`
    /// `select!`: otherwise a process that has stalled past its lease may take another step.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        self.0.lease().lost()
    }

    /// Resets the lease to `expiry` from now. Renewal continues with the new expiry. `max_hold`
    /// still limits the lease; see [`remaining`](Self::remaining).
    ///
    /// # Errors
    /// [`Error::Lost`] if it was no longer ours; it is not acquired again. [`Error::Config`] for an
    /// expiry under 10 ms or beyond ten years. A server that does not answer is asked again until
    /// the lease ends. A shorter lease counts at once. If it ends before the server has answered,
    /// the guard is lost, and the key may keep its old expiry until the guard is released.
    ///
    /// # Cancel safety
    /// If cancelled, either the new or the old expiry applies, and [`remaining`](Self::remaining)
    /// reports the shorter.
    pub async fn extend(&mut self, expiry: Duration) -> Result<(), Error> {
        self.0.extend(expiry).await
    }

    /// For Python's `Lock`: an extension that fails early in an outage.
    #[doc(hidden)]
    pub async fn extend_timed(&mut self, expiry: Duration) -> Result<(), Error> {
        self.0.extend_timed(expiry).await
    }

    /// Turns this write lock into a read lock, with no moment at which the key is free. The readers
    /// at the head of the queue enter too.
    ///
    /// Renewal goes on, and `max_hold` still counts from the acquisition. The read guard has a new
    /// owner token, fence and [`Lease`]. The old lease ends as on a release, so take
    /// [`lost`](Self::lost) and cancellation tokens from the new guard.
    ///
    /// ```no_run
    /// # async fn run(mutex: redismutex::RedisMutex) -> Result<(), redismutex::Error> {
    /// let writer = mutex.acquire("index").await?;
    /// println!("rebuild the index");
    /// let reader = writer.downgrade().await?;
    /// println!("read it, beside other readers");
    /// reader.release().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Config`] for a read lock or a permit, on a quorum, and without scripts: the lock is
    /// still held, and [`DowngradeError::into_guard`] returns its guard. After [`Error::Lost`],
    /// [`Error::Unavailable`] or [`Error::Denied`] the lock is not held any more.
    ///
    /// # Cancel safety
    /// If cancelled, the lock is released.
    pub async fn downgrade(self) -> Result<Self, DowngradeError> {
        let downgraded = self.0.downgrade().await;
        downgraded.map(Self).map_err(|(error, kept)| DowngradeError::new(error, kept.map(Self)))
    }

    /// Records the exit code of the run that [`once`](crate::RedisMutex::once) began under this
    /// lock (0 is success), and keeps the lock.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the server did not answer until the lease ended: then the run
    /// counts as crashed.
    ///
    /// # Cancel safety
    /// If cancelled, the exit code may or may not be recorded.
    #[doc(hidden)]
    pub async fn note_end(&self, exit_code: u8) -> Result<(), Error> {
        self.note_end_with(exit_code, true).await
    }

    /// `note_end`, which gives up at the first fault unless it `retries`. For the Python package.
    #[doc(hidden)]
    pub async fn note_end_with(&self, exit_code: u8, retries: bool) -> Result<(), Error> {
        self.0.note_end(Some(exit_code), retries).await
    }

    /// Releases the lock; the next waiter has it when this returns, unless
    /// [`wait_for_release`](crate::Builder::wait_for_release) is off.
    ///
    /// # Errors
    /// [`Error::Lost`] if it was no longer ours. [`Error::Unavailable`] if the server did not
    /// answer within [`reply_timeout`](crate::Builder::reply_timeout), [`Error::Denied`] if it does
    /// not let this user release; the release is then retried in the background until the lease
    /// has ended.
    ///
    /// # Cancel safety
    /// If cancelled, the release continues in the background.
    pub async fn release(self) -> Result<(), Error> {
        self.0.release().await
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
