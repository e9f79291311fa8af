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
    /// The label of the holder or waiter.
    pub label: Arc<str>,
    /// The kind of event, with its details.
    pub kind: EventKind,
}

/// The kind of event, with its details.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum EventKind {
    /// The lock was acquired.
    Acquired {
        /// How long the acquisition waited.
        waited: Duration,
        /// How many requests were sent.
        requests: u32,
        /// The fencing token.
        fence: Option<Fence>,
    },
    /// Another client held the lock for the whole block time.
    Busy {
        /// How long the acquisition waited.
        waited: Duration,
    },
    /// The lock appears free, but the server may have lost grants and is in its failover pause.
    WaitsForPause {
        /// How long the pause still lasts.
        left: Duration,
    },
    /// A server has refused a free lock because of its failover pause. Reported for each such
    /// reply, without a key, so a log has to drop the repeats.
    Paused {
        /// The server's address.
        server: String,
        /// The start of the server's pause, if known. It tells one pause from the next.
        since: Option<String>,
        /// Names the server, the cause and the remedy.
        fault: Fault,
    },
    /// The fault or the pause that a wait has just met, or `None` once it has neither.
    WaitTrouble(Option<Fault>),
    /// An acquisition got a fault and keeps retrying. Reported once for each kind of fault.
    WaitFault(Fault),
    /// The server has answered a waiter again, after a [`WaitFault`](Self::WaitFault).
    WaitRecovered,
    /// A leader's work has failed with this error, or the leader cannot stand at all.
    LeaderFailed(String),
    /// An acquisition failed because the server was unavailable or refused the request.
    Unavailable(Fault),
    /// Single flights compute without their locks. Reported once for each outage.
    ComputesWithoutLock(Fault),
    /// A call works without its lock, because the server is unavailable.
    RunsWithoutLock {
        /// The cause.
        fault: Fault,
        /// Whether this event is to be logged, as the first of an outage is.
        is_news: bool,
    },
    /// A call has got its lock after others have worked without theirs.
    LocksAgain,
    /// The lock was released.
    Released,
    /// A release was refused or got no reply. The watchdog retries.
    NotReleased(Fault),
    /// The watchdog completed a release that had failed.
    ReleasedLate,
    /// The lease was renewed.
    Renewed,
    /// A renewal failed, and the lease is still valid.
    RenewalFailed {
        /// The cause.
        fault: Fault,
        /// How long the lease lasts unless a renewal succeeds.
        left: Duration,
    },
    /// The lock was lost while it was held.
    Lost {
        /// The cause.
        reason: LossReason,
        /// The fencing token of the lost grant.
        fence: Option<Fence>,
    },
    /// The server refuses some commands; the message says what does not work without them.
    Degraded(Fault),
    /// A quorum works without a voter that refuses the login. Each mutex reports it, so a log has
    /// to drop the repeats.
    VoterRefusesLogin {
        /// The voter's address.
        server: String,
        /// The refusal.
        fault: Fault,
    },
    /// A server evicts keys when it is full. Each mutex reports it, so a log has to drop the
    /// repeats.
    MayEvict {
        /// The server's address.
        server: String,
    },
}
