//! The replies that failover checks wait for, and the steps that the transport takes afterwards.

use crate::Instant;
use crate::engine::failover_checks::dating::Dating;
use crate::engine::failover_checks::withholding::HolderQuery;
use crate::engine::failover_state::address_watch::PendingReading;
use crate::engine::failover_state::declarations::Declaration;
use crate::engine::replica_check::ReplicaCheck;
use crate::engine::reply::Reply;
use crate::engine::shared_reply::{SharedReply, SharedResult};
use crate::machine::Response;
use crate::machine::exchange::Resend;
use crate::protocol::{Fault, Value};
use std::sync::Arc;
use std::time::Duration;

/// The reply that a failover check is waiting for. Each `u16` is a slot.
pub(crate) enum CheckPhase {
    /// `check_era.lua` reads the failover state of this slot, before the request is written.
    CheckingEra(Arc<SharedReply>, u16),
    /// GET looks for a recorded pause at a young server.
    Looking(Reply),
    /// INFO reads the uptime of a young server again.
    CheckingUptime(Reply),
    /// GET finds out why the script has not seen the era record, and so has replied this fault.
    Explaining(Reply, Box<Fault>),
    /// `withheld.lua` answers an acquire at a server that is young for this much longer.
    Withholding(Reply, Duration),
    /// As `Withholding`, by GET and PTTL where that script cannot run.
    WithholdingPlainly(Box<HolderQuery>, Duration),
    /// CLIENT LIST dates the server's promotion, for the `check_era.lua` that follows.
    Dating(Box<Dating>, u16),
    /// WAIT checks that replicas follow the new replication id, so that the pause can begin.
    Confirming(Arc<ReplicaCheck>, u16),
    /// WAIT counts the replicas that have received the write, or INFO those that confirm the
    /// primary. The response is held back until then.
    Acknowledging(Arc<ReplicaCheck>, Response),
    /// The response needs no check, but one has travelled with its request. That blocks the
    /// connection, and the server would discard a release behind it if the process exited. So the
    /// response is held back, and stands whatever becomes of the check.
    Draining(Arc<ReplicaCheck>, Response),
    /// The response is held back until the server is known to be the primary.
    CheckingPrimary(PrimaryCheck, Response),
    /// The response is held back until the declaration of its lease has settled.
    Settling(Arc<Declaration>, Response),
    /// `check_era.lua` checks for a failover pause. The reply from a moving slot is held back.
    Verifying(Arc<SharedReply>, Option<u16>, SharedResult),
    /// The acquire met a pause, and waits for the proof that would end it.
    Proving,
    /// `restore.lua` restores the lock before its release.
    Restoring(Reply),
}

/// The evidence that a response is waiting for.
pub(crate) enum PrimaryCheck {
    /// The replicas did not confirm the primary, so a Sentinel has to.
    Sentinels(Arc<SharedReply>),
    /// The reading that travelled with the request was not enough.
    ReplicaPoll(Arc<PendingReading>),
    /// A replica is missing, so a question has to show where the address leads.
    AddressProbe,
    /// WAIT and INFO show whether a silent primary of a cluster was replaced.
    Waking(Arc<ReplicaCheck>),
}

/// A command that was sent before the request, or instead of it.
pub(crate) enum Preflight {
    /// CLUSTER SLOTS. After its reply, the request starts again at the owner of its slot.
    SlotMap(Arc<SharedReply>),
    /// A check that leaves the lock untouched.
    Check(CheckPhase),
    /// `restore.lua`, whose reply is the reply to the request.
    RestoreInstead(Reply),
    /// `restore.lua`, before the request.
    RestoreFirst(Reply),
    /// Nothing was sent, and the request ends with this fault.
    Refused(Fault),
}

/// The transport's next step after a failover check.
pub(crate) enum NextStep {
    Wait(CheckPhase),
    /// The check has found nothing against the request, which it had held back.
    Passed,
    Resend(Resend<'static>),
    /// Handle this as the reply to the request, read at this instant.
    Reply(Result<Value, Fault>, Instant),
    /// Give this to the caller, although the request has not run. So it says nothing of a dialect.
    Answer(Value, Instant),
    Fail(Fault),
    Finish(Response),
}
