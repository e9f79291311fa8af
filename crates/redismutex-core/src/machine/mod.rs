//! State machines without I/O: times and replies go in, the next action comes out.
//!
//! Each machine has one method for each event, and accepts the events in any order.

mod acquire;
mod acquire_all;
mod call_timer;
mod cleanup;
pub(crate) mod exchange;
mod jitter;
mod lease;
mod loss;
mod once;
mod refusals;
mod release;
mod repeat;
mod round_trip;
mod skip_log;
mod stand_in;

pub use acquire::{
    Acquisition, Failure, GrantedLease, Message, Requester, Step, Subscription, WaiterId,
};
pub(crate) use acquire::{BlockTime, PausesMet};
pub use acquire_all::{AcquireAll, AcquireAllStep};
pub use call_timer::CallTimer;
pub(crate) use cleanup::AFTER_LEASE;
pub use cleanup::{Announcement, Doubt, DroppedGuard, PendingRelease};
pub(crate) use jitter::Jitter;
pub(crate) use lease::LATE_REPLY_WINDOW;
pub use lease::{Extension, ExtensionResult, LeaseState, Phase};
pub use loss::{LeaseLimit, LossReason};
pub use once::{ONCE_BACKOFF, Once, OnceStep};
pub(crate) use refusals::{Refusal, Refusals};
pub use release::{Release, ReleaseOutcome, ReleaseStep};
pub use repeat::{AttemptOutcome, HolderWatch, JobRules, Repeat};
pub use round_trip::RoundTrip;
pub use skip_log::SkipLog;
pub(crate) use stand_in::{StandIn, StandInStep};

use crate::protocol::{Fault, Value};
use crate::{ConnectionId, Instant};

/// The reply to a request, or the fault in its place, with its timing and connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// When the request was first written, or just before. Leases count from this instant.
    pub sent: Instant,
    /// When the reply was read.
    pub read: Instant,
    /// The connection that carried the request, if there was exactly one and it is known.
    pub connection: Option<ConnectionId>,
    /// The server's reply, or the fault.
    pub reply: Result<Value, Fault>,
}

impl Response {
    /// The response for a request that got no reply.
    pub fn fault(
        sent: Instant,
        now: Instant,
        connection: Option<ConnectionId>,
        fault: Fault,
    ) -> Self {
        Self { sent, read: now, connection, reply: Err(fault) }
    }
}
