//! Why an operation failed.

use crate::machine::LossReason;
use crate::protocol::{Fault, Key};
use crate::text::rounded;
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
        /// The operation that has failed.
        operation: Operation,
    },
    /// The settings or the key are invalid.
    Invalid {
        /// The cause and the remedy.
        message: String,
    },
}

/// The operation that a `Fault` has ended. Only the message depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// An acquisition of any kind of lock.
    Acquire,
    /// A renewal or an extension.
    Extend,
    /// A holder's release.
    Release,
    /// Any other request, such as an inspection.
    Other,
}

impl Operation {
    /// The words between the key and the cause. The key stays first, where programs look for it.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Acquire => "could not acquire the lock: ",
            Self::Extend => "could not extend the lock: ",
            Self::Release => "could not release the lock, so it may stay held until it expires: ",
            Self::Other => "",
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Busy { key, waited } => write!(f, "{key:?} was busy for {}", rounded(*waited)),
            Self::Lost { key, .. } => write!(f, "{key:?} is no longer ours"),
            Self::Fault { key, fault, operation } => {
                write!(f, "{key:?}: {}{fault}", operation.prefix())
            }
            Self::Invalid { message } => f.write_str(message),
        }
    }
}

impl std::error::Error for Error {}
