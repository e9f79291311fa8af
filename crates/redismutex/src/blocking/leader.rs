//! Leader election for the blocking API.

use super::{Guard, RedisMutex, interruptible};
use crate::mutex::leader::{Candidate, next_holder};
use crate::{Error, Holder};
use std::fmt::Display;
use std::time::Duration;

impl RedisMutex {
    /// Runs `work` in one process at a time, and campaigns again whenever the lock is lost. See
    /// [`crate::RedisMutex::lead`].
    ///
    /// Nothing can stop a thread from outside, so `work` has to return when its lock is lost; it is
    /// then called again in the next term. To shut down, end the wait with [`interruptible`], and
    /// let `work` watch the same flag:
    ///
    /// ```no_run
    /// # fn publish_outbox(_: Option<redismutex::Fence>) {}
    /// # fn run(mutex: redismutex::blocking::RedisMutex) {
    /// use redismutex::blocking::interruptible;
    /// use std::sync::atomic::{AtomicBool, Ordering};
    /// use std::time::Duration;
    ///
    /// static STOP: AtomicBool = AtomicBool::new(false); // set by a signal handler
    /// let stop = || STOP.load(Ordering::Relaxed);
    /// let ended = interruptible(stop, || {
    ///     mutex.lead("leader-outbox", |guard| {
    ///         while !stop() && !guard.lost_within(Duration::from_millis(200)) {
    ///             publish_outbox(guard.fence());
    ///         }
    ///     })
    /// });
    /// # drop(ended);
    /// # }
    /// ```
    ///
    /// # Errors
    /// As in the async API, and [`Error::Interrupted`] if the wait for a term was interrupted.
    pub fn lead<T>(
        &self,
        key: impl AsRef<[u8]>,
        mut work: impl FnMut(&Guard) -> T,
    ) -> Result<T, Error> {
        self.lead_with_retry(key, Duration::ZERO, |guard| Ok::<_, !>(work(guard)))
    }

    /// Like [`lead`](Self::lead), but campaigns again `retry_delay` after an error of `work`. See
    /// [`crate::RedisMutex::lead_with_retry`].
    ///
    /// # Errors
    /// As for `lead`.
    pub fn lead_with_retry<T, E: Display>(
        &self,
        key: impl AsRef<[u8]>,
        retry_delay: Duration,
        mut work: impl FnMut(&Guard) -> Result<T, E>,
    ) -> Result<T, Error> {
        let mut candidate = Candidate::new(&self.0, key.as_ref(), Some(retry_delay));
        loop {
            let guard = Guard(self.wait(candidate.elected())?);
            let value = candidate.ok(work(&guard));
            let release = async { Ok(candidate.end_term(guard.0, value).await) };
            // The flag that has ended the work must not interrupt the release as well.
            if let Some(value) = interruptible(|| false, || self.wait(release))? {
                return Ok(value);
            }
        }
    }

    /// Waits until the holder of `key` is another than `seen`, and returns it. See
    /// [`crate::RedisMutex::next_holder`].
    ///
    /// # Errors
    /// As in the async API.
    pub fn next_holder(
        &self,
        key: impl AsRef<[u8]>,
        seen: Option<&Holder>,
    ) -> Result<Option<Holder>, Error> {
        self.wait(next_holder(&self.0, key.as_ref(), seen))
    }
}
