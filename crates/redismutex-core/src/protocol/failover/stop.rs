//! Why no lease from a primary behind one address counts, and the error that says so.

use crate::protocol::fault::STOP_CODE;
use crate::protocol::{Fault, FaultKind};
use crate::text::rounded;
use std::time::Duration;

/// A primary stops once this many replicas were silent, and none is live. A single silent replica
/// is far more often dead than promoted.
pub(crate) const SILENT_REPLICAS_TO_STOP: u32 = 2;

const IF_NOT_PROMOTED: &str = "only if no replica has been or will be promoted";
/// The advice for a user whose ACL denies the cut record.
pub(crate) const ALLOW_CUT_RECORD: &str =
    "allow this user ~redismutex:{0}:cut, and scripts that call INFO";

/// A reason not to rely on a primary. Unlike a pause, it is not worth waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// `silent` replicas have fallen silent, and none is live. That is forgotten after `left`.
    CutOff { silent: u32, left: Duration, can_read_record: bool },
    /// The only replica is silent, and a new connection has not confirmed the server, for this
    /// reason.
    Unconfirmed(Box<str>),
    /// A new connection has reached another primary.
    Replaced,
}

impl Stop {
    /// The fault of a request to `address`. `kind` says whether that was written.
    pub(crate) fn fault(&self, kind: FaultKind, address: &str) -> Fault {
        let fault = |message: &str| Fault::with_code(kind, STOP_CODE, message).at(address);
        match self {
            Self::CutOff { silent, left, can_read_record } => {
                let end = match can_read_record {
                    true => "run `redismutex pause --end`",
                    false => {
                        &format!("{ALLOW_CUT_RECORD}, reconnect, and run `redismutex pause --end`")
                    }
                };
                fault(&format!(
                    "locks are stopped: the primary is cut off from {silent} replicas, and one of \
                     them may have replaced it"
                ))
                .with_hint(&format!(
                    "locks resume when any replica follows it again, or by themselves in {}",
                    rounded(*left)
                ))
                .with_hint(&format!("{IF_NOT_PROMOTED}, {end}, or set acknowledged_by=0"))
            }
            Self::Unconfirmed(why) => fault(&format!(
                "locks are stopped: the primary is cut off from its replica, and no new connection \
                 confirms that the address still leads to it: {why}"
            ))
            .with_hint("locks resume when the replica follows it again, or new connections work")
            .with_hint(&format!("{IF_NOT_PROMOTED}, set acknowledged_by=0")),
            Self::Replaced => fault(
                "locks are stopped: the address now leads to another primary, but the former one \
                 still runs",
            )
            .with_hint("the client moves there when its last lock has ended")
            .with_hint("to keep locks through a switch, demote the former primary first"),
        }
    }
}
