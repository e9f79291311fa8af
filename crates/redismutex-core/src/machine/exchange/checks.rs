//! The steps that follow the replies of two failover checks: `restore.lua` before a release, and
//! WAIT after a write.

use super::{Resend, Tries};
use crate::protocol::failover::WaitReply;
use crate::protocol::{Fault, FaultKind, Verdict};

/// The step after the restore that precedes a release.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AfterRestore {
    /// Write the release.
    Release,
    Resend(Resend<'static>),
    /// The restore has not run. Its fault calls for the same step as one of the release.
    HandleAsReply(Fault),
    Fail(Fault),
}

pub(crate) fn after_restore(reply: Result<Verdict, Fault>, tries: &Tries) -> AfterRestore {
    match reply {
        Ok(Verdict::NotOurs) if tries.allows(Resend::StaleRestore) => {
            AfterRestore::Resend(Resend::StaleRestore)
        }
        Ok(_) => AfterRestore::Release,
        Err(fault)
            if fault.kind == FaultKind::NoScript
                || fault.is_redirect()
                || fault.refuses_digests() =>
        {
            AfterRestore::HandleAsReply(fault)
        }
        Err(fault) => AfterRestore::Fail(fault),
    }
}

/// The server's replication id when the request was written.
#[derive(Clone, Copy)]
pub(crate) enum WrittenHistory<'a> {
    Known(&'a str),
    /// The client had not read it, so any id counts as a new one.
    Unread,
    /// The server names none, or the request has no failover check.
    Unavailable,
}

/// The step after the WAIT and INFO that follow a write.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AfterWait {
    /// The write stands if enough replicas have it.
    CountReplicas,
    Resend(Resend<'static>),
    /// Fail, because the server has become a replica.
    LeaveReplica,
    /// Fail, because the replication id keeps changing.
    GiveUp,
}

pub(crate) fn after_wait(
    reply: &WaitReply,
    written: WrittenHistory<'_>,
    tries: &Tries,
) -> AfterWait {
    // Without both replication ids, only the role and the replicas are checked.
    let has_new_history = match (written, reply.history.as_deref()) {
        (WrittenHistory::Known(before), Some(after)) => before != after,
        (WrittenHistory::Unread, Some(_)) => true,
        (WrittenHistory::Unavailable, _) | (_, None) => false,
    };
    if !reply.is_primary {
        AfterWait::LeaveReplica
    } else if !has_new_history {
        AfterWait::CountReplicas
    } else if tries.allows(Resend::NewHistory) {
        AfterWait::Resend(Resend::NewHistory)
    } else {
        AfterWait::GiveUp
    }
}
