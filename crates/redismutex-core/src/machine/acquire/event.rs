//! The inputs and outputs of an acquisition.

use crate::protocol::{Fault, LockKeys, Push, Request};
use crate::{ConnectionId, Fence, Instant, ReplyDeadline};
use std::sync::Arc;

/// The next action for the driver.
#[derive(Debug)]
pub enum Step {
    /// Send the request, and call [`on_response`](super::Acquisition::on_response) by the deadline.
    Ask(Request, ReplyDeadline),
    /// Subscribe to the channel of this process, and call
    /// [`subscribed`](super::Acquisition::subscribed) by the deadline.
    Subscribe(ReplyDeadline),
    /// Wait for a message or for this instant.
    Wait(Instant),
    /// The lock was acquired.
    Granted(GrantedLease),
    /// The acquisition failed.
    Failed(Failure),
}

/// The lease that an acquisition was granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrantedLease {
    /// The local end of the lease.
    pub end: Instant,
    /// Until when the holder may rely on the grant without another reply. Never after `end`.
    pub deadline: Instant,
    /// The fencing token, if the server issues one.
    pub fence: Option<Fence>,
}

/// Why an acquisition ended without the lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Another client held the lock for the whole block time.
    Busy,
    /// The server was unavailable until the end of the block time.
    Unavailable(Fault),
    /// The server returned an error that a retry would not fix.
    Permanent(Fault),
    /// The lock is not needed, because another caller of a single flight has stored this result.
    Computed(Arc<[u8]>),
}

/// Whether Pub/Sub messages can reach this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subscription {
    /// The process is subscribed to this channel.
    Stands(Arc<str>),
    /// The server or a proxy refuses SUBSCRIBE: the waiter queues and polls.
    Impossible,
    /// The server keeps no queue: the waiter only polls.
    NoQueue,
}

/// A Pub/Sub message for a waiter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// When the message was read.
    pub received: Instant,
    /// The connection that delivered the message.
    pub connection: ConnectionId,
    /// The parsed payload.
    pub push: Push,
}

/// Identifies a waiter among those of one mutex. A later waiter has a greater id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaiterId(pub u64);

impl WaiterId {
    /// The id to use if messages are matched by owner token instead. It is less than any other id.
    pub const NONE: Self = Self(0);
}

/// The lock and the identity of an acquisition.
#[derive(Clone, Debug)]
pub struct Requester {
    /// The lock.
    pub keys: Arc<LockKeys>,
    /// The owner token of this acquisition.
    pub token: Arc<str>,
    /// Describes the holder in inspections and logs.
    pub label: Arc<str>,
    /// The id that Pub/Sub messages for this acquisition carry.
    pub id: WaiterId,
    /// For an adoption, the owner token of the current holder.
    pub previous_token: Option<Arc<str>>,
}
