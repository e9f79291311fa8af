//! The servers of a quorum that have certainly not voted for an acquire.

use super::Response;
use crate::protocol::AcquireReply;

/// Why a server lacks the lock of an acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// It has answered that the lock is held, or that it pauses.
    Busy,
    /// It is loading its data.
    Loading,
}

impl Refusal {
    /// `response` belongs to an acquire that was written to at most one connection. Any other
    /// fault may follow a grant, as the failover check does.
    ///
    /// A server that was down has no vote either, but it gets the release. That brings the client
    /// back to it, and so may begin its pause before a new client comes.
    pub(crate) fn of(response: &Response) -> Option<Self> {
        match &response.reply {
            Ok(reply) => match AcquireReply::parse(reply) {
                Ok(AcquireReply::Busy(_)) => Some(Self::Busy),
                Ok(AcquireReply::Granted(_)) | Err(_) => None,
            },
            Err(fault) if fault.is_loading() => Some(Self::Loading),
            Err(_) => None,
        }
    }
}

/// The [`Refusal`] of each voter. The release of a failed try skips these servers.
///
/// It has one bit for each voter, because the future of every acquisition holds it. Voters beyond
/// those bits always get the release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Refusals {
    busy: u16,
    loading: u16,
}

fn bit(voter: usize) -> u16 {
    u32::try_from(voter).ok().and_then(|voter| 1u16.checked_shl(voter)).unwrap_or(0)
}

impl Refusals {
    pub(crate) fn add(&mut self, voter: usize, refusal: Refusal) {
        debug_assert_eq!(self.of(voter), None, "each server votes once");
        match refusal {
            Refusal::Busy => self.busy |= bit(voter),
            Refusal::Loading => self.loading |= bit(voter),
        }
    }

    pub(crate) fn of(self, voter: usize) -> Option<Refusal> {
        if self.busy & bit(voter) != 0 {
            Some(Refusal::Busy)
        } else if self.loading & bit(voter) != 0 {
            Some(Refusal::Loading)
        } else {
            None
        }
    }
}
