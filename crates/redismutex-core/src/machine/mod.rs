//! What to do next: functions of times and replies, without any I/O.
//!
//! Each machine takes one call for each event and says what follows. There is no order of calls to
//! know.

mod acquire;
mod cleanup;
mod jitter;
mod lease;
mod once;
mod release;
mod round_trip;

pub use acquire::{
    Acquisition, Failure, Granted, Message, REPLY_TIMEOUT, Requester, Step, Subscription, WaiterId,
};
pub(crate) use cleanup::AFTER_LEASE;
pub use cleanup::{Doubt, DroppedGuard, Notified, PendingRelease};
pub(crate) use jitter::Jitter;
pub(crate) use lease::LATE_REPLY_WINDOW;
pub use lease::{Extended, Extension, LeaseState, LossReason, Phase};
pub use once::{ONCE_RETRY_PAUSE, Once, OnceStep};
pub use release::{Next, Outcome, Release};
pub use round_trip::RoundTrip;

use crate::protocol::{Fault, Value};
use crate::{ConnectionId, Instant};

/// A reply, or what is known in its place, with what is needed to judge it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// When the request was first written, or was about to be: no lease counts from later.
    pub sent: Instant,
    /// When the reply was read.
    pub read: Instant,
    /// The connection that carried it, if it was one known connection.
    pub connection: Option<ConnectionId>,
    /// What the server said.
    pub reply: Result<Value, Fault>,
}

impl Response {
    /// No reply came, for `fault`.
    pub fn fault(
        sent: Instant,
        now: Instant,
        connection: Option<ConnectionId>,
        fault: Fault,
    ) -> Self {
        Self { sent, read: now, connection, reply: Err(fault) }
    }
}
