//! Keeps `wait` from taking a lock for free because a restart or a failover has lost it.
//!
//! A read begins no failover pause, so the lock looks free until its holder returns. `wait` may
//! have no right to write, and so it counts the holder's lease by itself.

use crate::report::pause::{LockState, Pause};
use redismutex::Error;
use redismutex::blocking::RedisMutex;
use redismutex::unstable::pause::run_ids;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Reads one lock again and again, and remembers the holder of the last read.
pub(super) struct HolderWatch {
    longest_lease: Duration,
    /// The server process of each voter, after the last read.
    run_ids: Vec<Option<Arc<str>>>,
    /// For how long a holder may go on without its server; `None` before one has been seen.
    lease: Option<Duration>,
    /// When another server process was first seen, unless it has shown a holder or a pause since.
    replaced_at: Option<Instant>,
}

impl HolderWatch {
    pub(super) fn new(longest_lease: Duration) -> Self {
        Self { longest_lease, run_ids: Vec::new(), lease: None, replaced_at: None }
    }

    /// As [`LockState::read`], with a pause for as long as a forgotten holder may work.
    pub(super) fn read(&mut self, mutex: &RedisMutex, key: &[u8]) -> Result<LockState, Error> {
        let lock = LockState::read(mutex, key);
        let is_replaced = self.is_replaced(run_ids(mutex, key));
        if is_replaced {
            self.replaced_at = Some(Instant::now());
        }
        let mut lock = lock?;
        if lock.is_free() {
            lock.pause = self.time_left().map(Pause::ordinary);
            return Ok(lock);
        }
        self.lease = self.lease.max(Some(self.lease_of(&lock)));
        // During a change, this reply may still be from the old process.
        if !is_replaced {
            self.replaced_at = None;
        }
        Ok(lock)
    }

    fn is_replaced(&mut self, run_ids: Vec<Option<Arc<str>>>) -> bool {
        let mut pairs = self.run_ids.iter().zip(&run_ids);
        let differs = pairs.any(|(old, new)| old.is_some() && new.is_some() && old != new);
        self.run_ids = run_ids;
        differs
    }

    fn lease_of(&self, lock: &LockState) -> Duration {
        let lease = match &lock.inspection.holder {
            // A holder renews after a third of its lease, so a read sees at least two thirds.
            Some(holder) => holder.remaining.map(|left| left * 3 / 2),
            None => lock.pause.map(|pause| pause.left),
        };
        lease.map_or(self.longest_lease, |lease| lease.min(self.longest_lease))
    }

    fn time_left(&self) -> Option<Duration> {
        self.lease?.checked_sub(self.replaced_at?.elapsed())
    }
}
