//! The replies that failover checks wait for, and the steps that the transport takes afterwards.

use crate::Instant;
use crate::engine::Reply;
use crate::engine::failover::acknowledgements::ReplicaCheck;
use crate::engine::shared_reply::{Read, SharedReply};
use crate::machine::Response;
use crate::protocol::{Fault, Value};
use std::sync::Arc;

pub(crate) enum Phase {
    /// `settle.lua` reads the era record of this slot, before the request is written.
    Settling(Arc<SharedReply>, u16),
    /// WAIT counts the replicas, before the pause of this slot can begin.
    Confirming(Arc<ReplicaCheck>, u16),
    /// WAIT counts the replicas that have received the write. The response is held back until then.
    Acknowledging(Arc<ReplicaCheck>, Response),
    /// `settle.lua` reads the home slot's era record, to validate this reply from a moving slot.
    Verifying(Arc<SharedReply>, Option<u16>, Read),
    /// `restore.lua` restores the lock before its release.
    Restoring(Reply),
}

/// A command that was sent before the request, or instead of it.
pub(crate) enum Preflight {
    /// CLUSTER SLOTS: the request starts again at the owner of its slot.
    SlotMap(Arc<SharedReply>),
    /// A check that leaves the lock untouched.
    Check(Phase),
    /// `restore.lua`, whose reply is the reply to the request.
    RestoreInstead(Reply),
    /// `restore.lua`, before the request.
    RestoreFirst(Reply),
}

/// The transport's next step after a failover check.
pub(crate) enum Step {
    Wait(Phase),
    /// Write the request, possibly again.
    Write,
    /// Handle this as the reply to the request, read at this instant.
    Reply(Result<Value, Fault>, Instant),
    Fail(Fault),
    Finish(Response),
}
