//! The guards of the blocking API.

use super::{interruptible, wait};
use crate::guard::guard_getters;
use crate::guard::inner::GuardInner;
use crate::once::Period;
use crate::{DowngradeError, Error, Fence, Key, Lease};
use std::fmt;
use std::time::{Duration, SystemTime};

/// A lock that is yours until you release it, drop this, or lose it.
///
/// See [`crate::Guard`] for the guarantees of each method; these are the blocking versions.
///
/// ```no_run
/// # fn run(mutex: redismutex::blocking::RedisMutex) -> Result<(), redismutex::Error> {
/// let guard = mutex.acquire("import")?;
/// for part in 0..100 {
///     if !guard.is_valid() {
///         break;
///     }
///     println!("part {part}");
/// }
/// guard.release()
/// # }
/// ```
#[must_use = "if unused the lock is released at once"]
pub struct Guard(pub(super) GuardInner);

impl Guard {
    guard_getters!();

    /// Blocks until the lock is lost. [`is_valid`](Self::is_valid) checks without blocking, and
    /// [`lost_within`](Self::lost_within) has a timeout.
    pub fn lost(&self) {
        while !self.lost_within(Duration::from_hours(1)) {}
    }

    /// Waits for up to `timeout` and returns whether the lock was lost.
    #[must_use]
    pub fn lost_within(&self, timeout: Duration) -> bool {
        self.lease().lost_within(timeout)
    }

    /// Resets the lease to `expiry` from now.
    ///
    /// # Errors
    /// As [`crate::Guard::extend`].
    pub fn extend(&mut self, expiry: Duration) -> Result<(), Error> {
        let client = self.0.client.clone();
        wait(&client, self.0.extend(expiry))
    }

    /// For Python's `Lock`: an extension that fails early in an outage.
    #[doc(hidden)]
    pub fn extend_timed(&mut self, expiry: Duration) -> Result<(), Error> {
        let client = self.0.client.clone();
        wait(&client, self.0.extend_timed(expiry))
    }

    /// Turns this write lock into a read lock, with no moment at which the key is free.
    ///
    /// # Errors
    /// As [`crate::Guard::downgrade`].
    pub fn downgrade(self) -> Result<Self, DowngradeError<Self>> {
        let client = self.0.client.clone();
        let downgraded = wait(&client, async { Ok(self.0.downgrade().await) })
            .map_err(|interrupted| DowngradeError::new(interrupted, None))?;
        downgraded.map(Self).map_err(|(error, kept)| DowngradeError::new(error, kept.map(Self)))
    }

    /// Records the exit code of the run that [`once`](super::RedisMutex::once) began under this
    /// lock (0 is success), and keeps the lock.
    ///
    /// # Errors
    /// As [`crate::Guard::note_end`].
    #[doc(hidden)]
    pub fn note_end(&self, exit_code: u8) -> Result<(), Error> {
        self.note_end_with(exit_code, true)
    }

    /// `note_end`, which gives up at the first fault unless it `retries`. For the Python package.
    #[doc(hidden)]
    pub fn note_end_with(&self, exit_code: u8, retries: bool) -> Result<(), Error> {
        wait(&self.0.client, self.0.note_end(Some(exit_code), retries))
    }

    /// Releases the lock; the next waiter has it when this returns, unless
    /// [`wait_for_release`](super::Builder::wait_for_release) is off.
    ///
    /// # Errors
    /// As [`crate::Guard::release`].
    pub fn release(self) -> Result<(), Error> {
        let client = self.0.client.clone();
        wait(&client, self.0.release())
    }

    pub(super) fn finish_work<T, E: From<Error>>(self, work: Result<T, E>) -> Result<T, E> {
        let client = self.0.client.clone();
        let was_valid = self.is_valid();
        let released = match wait(&client, self.0.release_after_work()) {
            // Ignore an interrupt, because the work is done and the watchdog releases the lock.
            Err(Error::Interrupted) if was_valid => Ok(()),
            released => released,
        };
        work.and_then(|value| released.map(|()| value).map_err(E::from))
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The right to run in the current period, with the lock of its key.
///
/// See [`crate::Turn`] for the guarantees of each method; these are the blocking versions.
///
/// ```no_run
/// # use redismutex::Once;
/// # use std::time::Duration;
/// # fn run(mutex: redismutex::blocking::RedisMutex) -> Result<(), redismutex::Error> {
/// if let Once::Run(turn) = mutex.once("report", Duration::from_hours(1))? {
///     println!("the report of this hour");
///     turn.finish(0)?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "if unused the run has had its turn without being done"]
pub struct Turn {
    guard: Guard,
    period: Period,
}

impl Turn {
    pub(super) fn new(hold: GuardInner, period: Period) -> Self {
        Self { guard: Guard(hold), period }
    }

    /// The lock that protects the run.
    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// When the run became due, by the server's clock. Identifies the run on all hosts.
    pub fn due(&self) -> SystemTime {
        self.period.due
    }

    /// When the next run is due, for the command line and the Python package.
    #[doc(hidden)]
    pub fn period_end(&self) -> redismutex_core::Instant {
        self.period.end
    }

    /// Does the run: calls `work`, records exit code 0 for `Ok` and 1 for `Err`, and releases the
    /// lock. Losing the lock cannot stop `work`, so it should check [`Guard::is_valid`].
    ///
    /// # Errors
    /// As [`crate::Turn::try_run`].
    pub fn try_run<T, E: From<Error>>(
        self,
        work: impl FnOnce(&Guard) -> Result<T, E>,
    ) -> Result<T, E> {
        let outcome = work(&self.guard);
        // The flag that ends the job's loop must not keep a finished run from being recorded.
        let finished = interruptible(|| false, || self.finish(outcome.is_err().into()));
        outcome.and_then(|value| Ok(finished.map(|()| value)?))
    }

    /// Returns the guard. Call [`Guard::note_end`] to record the exit code.
    pub fn into_guard(self) -> Guard {
        self.guard
    }

    /// Records the exit code of the run (0 is success) and releases the lock.
    ///
    /// # Errors
    /// As [`crate::Turn::finish`].
    pub fn finish(self, exit_code: u8) -> Result<(), Error> {
        let client = self.guard.0.client.clone();
        wait(&client, self.guard.0.finish_run(Some(exit_code)))
    }

    /// Releases the lock without using the turn, so that another host may run in the same period.
    ///
    /// # Errors
    /// As [`crate::Turn::decline`].
    pub fn decline(self) -> Result<(), Error> {
        let client = self.guard.0.client.clone();
        wait(&client, self.guard.0.finish_run(None))
    }
}
