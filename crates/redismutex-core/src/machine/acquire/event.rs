//! The messages between an acquisition and the engine.

use crate::protocol::{Fault, LockKeys, Push, Request};
use crate::{ConnectionId, Fence, Instant};
use std::sync::Arc;

/// What the engine is to do.
#[derive(Debug)]
pub enum Step {
    /// Send this, and report with [`Acquisition::answered`](super::Acquisition::answered), at this
    /// instant at the latest.
    Ask(Request, Instant),
    /// Subscribe this process to its channel, and report with
    /// [`Acquisition::subscribed`](super::Acquisition::subscribed), at this instant at the latest.
    Subscribe(Instant),
    /// Wait for a message or for this instant.
    Wait(Instant),
    /// The lock is ours.
    Granted(Granted),
    /// There will be no lock.
    Failed(Failure),
}

/// The lock is ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Granted {
    /// The local end of the lease.
    pub deadline: Instant,
    /// The fencing token, where the server gives one.
    pub fence: Option<Fence>,
}

/// Why an acquisition ended without the lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Someone else had it all the time.
    Busy,
    /// The server gave no answer.
    Unavailable(Fault),
    /// Asking again would meet the same answer.
    Hopeless(Fault),
}

/// Whether messages can reach this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subscription {
    /// They come in on this channel.
    Stands(Arc<str>),
    /// The server, or something before it, does not allow it: the waiter queues and polls.
    Impossible,
    /// The server keeps no queue for us: the waiter polls.
    NoQueue,
}

/// A message for a waiter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// When it was read.
    pub received: Instant,
    /// The connection over which it came.
    pub connection: ConnectionId,
    /// What it says.
    pub push: Push,
}

/// Identifies a waiter among those of one mutex. A later waiter has a greater id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaiterId(pub u64);

impl WaiterId {
    /// For a driver that matches messages by owner token. Less than any other id.
    pub const NONE: Self = Self(0);
}

/// Who asks, and for what.
#[derive(Clone, Debug)]
pub struct Requester {
    /// The lock.
    pub keys: Arc<LockKeys>,
    /// The owner token of this acquisition.
    pub token: Arc<str>,
    /// For people who look at the lock.
    pub label: Arc<str>,
    /// Addresses the messages for this acquisition.
    pub id: WaiterId,
    /// The owner token under which the lock stands, where it is to be taken over.
    pub giver: Option<Arc<str>>,
}
