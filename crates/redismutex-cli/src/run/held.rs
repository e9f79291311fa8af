//! The locks that a run holds.

use redismutex::blocking::{Guard, MultiGuard, Turn};
use redismutex::{Error, Lease};
use std::slice;
use std::time::{Duration, SystemTime};

/// The guard of a run, in the form in which the library granted it.
pub(crate) enum HeldLock {
    Single(Guard),
    /// The locks of KEY and of each `--also`.
    Several(MultiGuard),
    /// The lock for a scheduled run of `once`.
    Turn(Turn),
}

impl HeldLock {
    /// The guard of each key, sorted by key.
    pub(crate) fn guards(&self) -> &[Guard] {
        match self {
            Self::Single(guard) => slice::from_ref(guard),
            Self::Several(guard) => guard.guards(),
            Self::Turn(turn) => slice::from_ref(turn.guard()),
        }
    }

    /// One lease for all keys, which is lost when any key is.
    pub(crate) fn lease(&self) -> Lease {
        match self {
            Self::Single(guard) => guard.lease(),
            Self::Several(guard) => guard.lease(),
            Self::Turn(turn) => turn.guard().lease(),
        }
    }

    /// When the scheduled run was due.
    pub(crate) fn due(&self) -> Option<SystemTime> {
        match self {
            Self::Single(_) | Self::Several(_) => None,
            Self::Turn(turn) => Some(turn.due()),
        }
    }

    /// Releases the lock without having run the command, so another host can take a scheduled run.
    pub(crate) fn decline(self) {
        self.lease().keep_for(Duration::ZERO);
        // If the release fails, the lease expires.
        let _ = match self {
            Self::Turn(turn) => turn.decline(),
            lock => lock.release(),
        };
    }

    pub(crate) fn release(self) -> Result<(), Error> {
        match self {
            Self::Single(guard) => guard.release(),
            Self::Several(guard) => guard.release(),
            Self::Turn(turn) => turn.into_guard().release(),
        }
    }
}
