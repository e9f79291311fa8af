//! Why an operation failed.

use crate::machine::LossReason;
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
