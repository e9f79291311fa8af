//! The events that the engine reports to logs and metrics. They contain no owner tokens.

use crate::Fence;
use crate::machine::LossReason;
use crate::protocol::{Fault, Key};
use std::sync::Arc;
use std::time::Duration;

/// Something that happened to a lock.
#[derive(Clone, Debug)]
pub struct Event {
    /// The lock's key.
    pub key: Key,
    /// What the acquisition says of itself.
    pub label: Arc<str>,
    /// What happened.
    pub what: EventKind,
}

/// What happened.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum EventKind {
    /// The lock was acquired.
    Acquired {
        /// How long the acquisition waited.
        waited: Duration,
        /// How many requests it took.
        requests: u32,
        /// The fencing token.
        fence: Option<Fence>,
    },
    /// Someone else had the lock for all of the block time.
    Busy {
        /// How long the acquisition waited.
        waited: Duration,
    },
    /// Nobody is known to have the lock, but the server may have forgotten grants: it grants no
    /// free lock yet.
    Settling {
        /// For how long.
        left: Duration,
    },
    /// The server gives no answer to an acquire, which goes on waiting. Told once for each reason.
    WaitTroubled(Fault),
    /// The server gave no answer to an acquire, or refused it.
    Unavailable(Fault),
    /// The lock was released.
    Released,
    /// A release was not answered, or refused; the background goes on.
    NotReleased(Fault),
    /// The background has given back what a caller could not.
    ReleasedLate,
    /// The lease was renewed.
    Renewed,
    /// A renewal failed; the lock is still ours.
    RenewalFailed {
        /// Why.
        fault: Fault,
        /// How long the lease lasts unless a renewal succeeds.
        left: Duration,
    },
    /// The lock was lost while it was held.
    Lost {
        /// Why.
        reason: LossReason,
        /// The fencing token of the lost grant.
        fence: Option<Fence>,
    },
    /// The server refuses some commands; the message says what does not work without them.
    Degraded(Fault),
}
