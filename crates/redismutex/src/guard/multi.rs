//! The async guard of several keys.

use crate::guard::inner::GuardInner;
use crate::mutex::acquire_all::{extend_all, lease_of, release_all, release_all_after_work};
use crate::{Error, Fence, Guard, Lease};
use std::fmt;
use std::time::Duration;

/// The methods that the async and the blocking `MultiGuard` share. None sends a request.
macro_rules! multi_guard_getters {
    () => {
        pub(crate) fn new(guards: Vec<GuardInner>, prefix_len: usize) -> Self {
            let lease = lease_of(&guards).expect("acquire_all refuses an empty list of keys");
            Self { guards: guards.into_iter().map(Guard).collect(), lease, prefix_len }
        }

        /// The guard of each key, sorted by key.
        pub fn guards(&self) -> &[Guard] {
            &self.guards
        }

        /// Splits this guard into those of its keys, sorted by key, to release them one by one.
        pub fn into_guards(self) -> Vec<Guard> {
            self.guards
        }

        /// The fencing token of `key`, named as in `acquire_all`, without the mutex's prefix.
        /// `None` if it is not one of the keys, or if the server does not allow scripts.
        pub fn fence(&self, key: impl AsRef<[u8]>) -> Option<Fence> {
            let at = self
                .guards
                .binary_search_by(|it| it.key().as_bytes()[self.prefix_len..].cmp(key.as_ref()));
            self.guards[at.ok()?].fence()
        }

        /// The time until the first lease ends; see [`Guard::remaining`].
        pub fn remaining(&self) -> Duration {
            self.lease.remaining()
        }

        /// Whether every lock is guaranteed to be ours now; see [`Guard::is_valid`].
        #[must_use]
        pub fn is_valid(&self) -> bool {
            self.lease.is_valid()
        }

        /// One lease for all keys, for another thread or task. It is lost when any key is.
        pub fn lease(&self) -> Lease {
            self.lease.clone()
        }

        /// A [`CancellationToken`] that is cancelled when any lock is lost, but not by a release.
        ///
        /// [`CancellationToken`]: tokio_util::sync::CancellationToken
        #[cfg(feature = "tokio-util")]
        pub fn cancellation_token(&self) -> tokio_util::sync::CancellationToken {
            self.lease.cancellation_token()
        }

        /// Cancels the `min_hold` of every key; see [`Guard::refund`].
        pub fn refund(&self) {
            self.guards.iter().for_each(Guard::refund);
        }

        /// Forgets the guard: the locks stay taken until their expiry, without renewal.
        pub fn leak(self) {
            self.guards.into_iter().for_each(Guard::leak);
        }
    };
}
#[cfg(feature = "blocking")]
pub(crate) use multi_guard_getters;

/// The locks of several keys, from [`acquire_all`](crate::RedisMutex::acquire_all).
///
/// It is lost when any key is. The other keys stay locked until you release or drop the guard, so
/// that the work can stop first.
///
/// ```no_run
/// # async fn run(mutex: redismutex::RedisMutex) -> Result<(), redismutex::Error> {
/// let guard = mutex.acquire_all(["account:7", "account:3"]).await?;
/// println!("{:?} {:?}", guard.fence("account:3"), guard.fence("account:7"));
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "if unused the locks are released at once"]
pub struct MultiGuard {
    guards: Vec<Guard>,
    lease: Lease,
    prefix_len: usize,
}

impl MultiGuard {
    multi_guard_getters!();

    /// Runs `work` until it is done or any lock is lost, and releases every lock; see
    /// [`Guard::run`]. The lease of several keys has no fence, so read each key's
    /// [`fence`](Self::fence) first.
    ///
    /// # Errors
    /// As [`Guard::run`].
    ///
    /// # Cancel safety
    /// As [`Guard::run`].
    pub async fn run<F: Future>(self, work: impl FnOnce(Lease) -> F) -> Result<F::Output, Error> {
        let value = self.lease().run(work).await?;
        release_all_after_work(self.into_inners()).await.map(|()| value)
    }

    /// [`run`](Self::run) for work that can fail.
    ///
    /// # Errors
    /// As [`Guard::try_run`].
    ///
    /// # Cancel safety
    /// As [`Guard::run`].
    pub async fn try_run<T, E, F>(self, work: impl FnOnce(Lease) -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let outcome = self.lease().run(work).await?;
        let released = release_all_after_work(self.into_inners()).await;
        outcome.and_then(|value| Ok(released.map(|()| value)?))
    }

    /// Completes when any lock is lost; see [`Guard::lost`]. [`Lease::lost_key`] says which.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        self.lease.lost()
    }

    /// Resets every lease to `expiry` from now.
    ///
    /// # Errors
    /// As [`Guard::extend`]. The other keys may have been extended.
    ///
    /// # Cancel safety
    /// As [`Guard::extend`], for each key.
    pub async fn extend(&mut self, expiry: Duration) -> Result<(), Error> {
        extend_all(self.guards.iter_mut().map(|guard| &mut guard.0).collect(), expiry).await
    }

    /// Releases every lock, even if some releases fail.
    ///
    /// # Errors
    /// As [`Guard::release`]. [`Error::Lost`] of any key takes precedence over other errors.
    ///
    /// # Cancel safety
    /// If cancelled, the releases continue in the background.
    pub async fn release(self) -> Result<(), Error> {
        release_all(self.into_inners()).await
    }

    fn into_inners(self) -> Vec<GuardInner> {
        self.guards.into_iter().map(|guard| guard.0).collect()
    }
}

impl fmt::Debug for MultiGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MultiGuard").field(&self.guards).finish()
    }
}
