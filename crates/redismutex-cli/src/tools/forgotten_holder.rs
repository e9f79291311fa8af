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
pub(super) struct HolderMemory {
    longest_lease: Duration,
    /// The last known server process of each voter.
    run_ids: Vec<Option<Arc<str>>>,
    /// For how long a holder may go on without its server; `None` before one has been seen.
    lease: Option<Duration>,
    /// When another server process was first seen, unless it has shown a holder since.
    replaced_at: Option<Instant>,
    has_seen_restart: bool,
}

impl HolderMemory {
    pub(super) fn new(longest_lease: Duration) -> Self {
        Self {
            longest_lease,
            run_ids: Vec::new(),
            lease: None,
            replaced_at: None,
            has_seen_restart: false,
        }
    }

    /// As [`LockState::read`], with a pause for as long as a forgotten holder may work.
    pub(super) fn read(&mut self, mutex: &RedisMutex, key: &[u8]) -> Result<LockState, Error> {
        let lock = LockState::read(mutex, key);
        let is_replaced = self.is_replaced(run_ids(mutex, key));
        if is_replaced {
            // Failed reads before this do not count: the holder may have renewed meanwhile.
            self.replaced_at = Some(Instant::now());
        }
        self.has_seen_restart |= is_replaced;
        let mut lock = lock?;
        if self.has_seen_restart {
            // As for a client that takes locks, this is a pause, and counts against the timeout.
            lock.pause = lock.pause.map(|pause| Pause::ordinary(pause.left));
        }
        if lock.is_free() {
            lock.pause = self.time_left().map(Pause::ordinary);
            return Ok(lock);
        }
        self.lease = self.lease.max(Some(self.lease_of(&lock)));
        // During a change, this reply may still be from the old process. And another client's pause
        // may be shorter than the holder's lease.
        if !is_replaced && lock.inspection.holder.is_some() {
            self.replaced_at = None;
        }
        Ok(lock)
    }

    fn is_replaced(&mut self, run_ids: Vec<Option<Arc<str>>>) -> bool {
        self.run_ids.resize(run_ids.len(), None);
        let mut differs = false;
        for (known, new) in self.run_ids.iter_mut().zip(run_ids) {
            // A cluster's new node has no id until its first handshake.
            let Some(new) = new else { continue };
            differs |= known.as_ref().is_some_and(|known| *known != new);
            *known = Some(new);
        }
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
