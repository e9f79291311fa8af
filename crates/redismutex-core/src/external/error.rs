//! Why an operation failed.

use crate::engine::AcquireError;
use crate::machine::{LossReason, ReleaseOutcome};
use crate::protocol::{Fault, Key};
use std::fmt;
use std::time::Duration;

/// Why an operation failed. Converts to `redismutex::Error`, which has fuller messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// Another client held the lock for the whole `block_time`.
    Busy {
        /// The lock's key.
        key: Key,
        /// How long the acquisition waited.
        waited: Duration,
    },
    /// The lock was lost, or was not held.
    Lost {
        /// The lock's key.
        key: Key,
        /// The reason, if known.
        reason: Option<LossReason>,
    },
    /// The server was unavailable or refused the request.
    Fault {
        /// The lock's key.
        key: Key,
        /// The error of the server or the client.
        fault: Fault,
    },
    /// The settings or the key are invalid.
    Invalid {
        /// The cause and the remedy.
        message: String,
    },
}

impl Error {
    pub(super) fn of_acquire(key: &Key, failure: AcquireError) -> Self {
        let key = key.clone();
        match failure {
            AcquireError::Busy { waited } => Self::Busy { key, waited },
            AcquireError::Fault(fault) => Self::Fault { key, fault },
        }
    }

    pub(super) fn of_release(key: &Key, outcome: ReleaseOutcome) -> Result<(), Self> {
        let key = key.clone();
        match outcome {
            ReleaseOutcome::Released => Ok(()),
            ReleaseOutcome::Lost(reason) => Err(Self::Lost { key, reason: Some(reason) }),
            ReleaseOutcome::Unknown(fault) | ReleaseOutcome::Denied(fault) => {
                Err(Self::Fault { key, fault })
            }
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Busy { key, waited } => write!(f, "{key:?} was busy for {waited:.1?}"),
            Self::Lost { key, .. } => write!(f, "{key:?} is no longer ours"),
            Self::Fault { key, fault } => write!(f, "{key:?}: {fault}"),
            Self::Invalid { message } => f.write_str(message),
        }
    }
}

impl std::error::Error for Error {}
