//! The blocking guard of several keys.

use super::{Guard, wait};
use crate::guard::inner::GuardInner;
use crate::guard::multi::multi_guard_getters;
use crate::mutex::acquire_all::{extend_all, lease_of, release_all, release_each};
use crate::{Error, Fence, Lease};
use std::fmt;
use std::time::Duration;

/// The locks of several keys, from [`acquire_all`](super::RedisMutex::acquire_all).
///
/// See [`crate::MultiGuard`] for the guarantees of each method; these are the blocking versions.
///
/// ```no_run
/// # fn run(mutex: redismutex::blocking::RedisMutex) -> Result<(), redismutex::Error> {
/// let guard = mutex.acquire_all(["account:7", "account:3"])?;
/// println!("{:?} {:?}", guard.fence("account:3"), guard.fence("account:7"));
/// guard.release()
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

    /// Blocks until any lock is lost.
    pub fn lost(&self) {
        while !self.lost_within(Duration::from_hours(1)) {}
    }

    /// Waits for up to `timeout` and returns whether any lock was lost.
    #[must_use]
    pub fn lost_within(&self, timeout: Duration) -> bool {
        self.lease.lost_within(timeout)
    }

    /// Resets every lease to `expiry` from now.
    ///
    /// # Errors
    /// As [`crate::MultiGuard::extend`].
    pub fn extend(&mut self, expiry: Duration) -> Result<(), Error> {
        let client = self.guards[0].0.client.clone();
        let guards = self.guards.iter_mut().map(|guard| &mut guard.0).collect();
        wait(&client, extend_all(guards, expiry))
    }

    /// Releases every lock, even if some releases fail.
    ///
    /// # Errors
    /// As [`crate::MultiGuard::release`].
    pub fn release(self) -> Result<(), Error> {
        let client = self.guards[0].0.client.clone();
        wait(&client, release_all(self.guards.into_iter().map(|guard| guard.0).collect()))
    }
}

/// Releases `guards` of one connection together, and returns the result of each.
///
/// # Errors
/// [`Error::Interrupted`], after which the releases continue in the background.
pub fn release_all_blocking(guards: Vec<Guard>) -> Result<Vec<Result<(), Error>>, Error> {
    let Some(client) = guards.first().map(|it| it.0.client.clone()) else { return Ok(Vec::new()) };
    let guards = guards.into_iter().map(|guard| guard.0).collect();
    wait(&client, async { Ok(release_each(guards).await) })
}

impl fmt::Debug for MultiGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MultiGuard").field(&self.guards).finish()
    }
}
