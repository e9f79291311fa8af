//! Grants in a cluster slot that is being migrated key by key. A script there can access only the
//! lock key, so the client checks the era record separately.

use crate::Instant;
use crate::engine::Connection;
use crate::engine::failover::attempt::Attempt;
use crate::engine::failover::phase::{Phase, Step};
use crate::engine::failover::{history, replicas};
use crate::engine::shared_reply::{Read, SharedReply};
use crate::protocol::settling::{self, Settling};
use crate::protocol::{Fault, FaultKind, Value, Verdict};
use std::sync::Arc;

/// Runs `settle.lua` if `reply` (a grant or an ASK redirect) implies that the lock had no holder:
/// the server may have forgotten one. The check runs after the request, because a failover could
/// happen between an earlier check and the request.
pub(crate) fn verify(
    attempt: &impl Attempt,
    connection: &impl Connection,
    reply: Result<Value, Fault>,
    read: Instant,
) -> Step {
    let needs_check = attempt.takes_in_moving_slot()
        && match &reply {
            Ok(value) => attempt.request().verdict(value) == Verdict::Granted,
            Err(fault) => &*fault.code == "ASK",
        };
    if !needs_check {
        return Step::Reply(reply, read);
    }
    let home = attempt.home_slot();
    let settle_reply = match home {
        Some(home) => history::send_settle(attempt, connection, home, None),
        None => attempt.eras().and_then(|eras| {
            let command = eras.settle_without_record(attempt.request());
            Some(SharedReply::new(connection.send(&[command]).pop()?, attempt.sent()))
        }),
    };
    match settle_reply {
        Some(pending) => Step::Wait(Phase::Verifying(pending, home, Arc::new((reply, read)))),
        None => Step::Fail(Fault::unknown("the server was not asked for its history")),
    }
}

/// Accepts `reply` unless `settle_reply` shows that the server is in its pause.
pub(super) fn on_verified(
    attempt: &impl Attempt,
    connection: &impl Connection,
    home: Option<u16>,
    reply: &Read,
    settle_reply: Result<Value, Fault>,
) -> Step {
    let left = settle_reply.as_ref().ok().and_then(Settling::parse).map(|report| report.left);
    let left = left.filter(|left| !left.is_zero());
    let outcome = match (home, settle_reply) {
        (_, Err(fault)) if fault.is_redirect() => Err(no_era_record(attempt)),
        (Some(home), settle_reply) => history::learn(attempt, connection, home, settle_reply),
        // Without a home slot, the start of the pause is not stored, so the pause may never end.
        (None, _) if left.is_some() => Err(no_era_record(attempt)),
        (None, settle_reply) => settle_reply.map(drop),
    };
    if let Err(fault) = outcome {
        return Step::Fail(attempt.leave_if_replica(fault));
    }
    let Some(left) = left else { return Step::Reply(reply.0.clone(), reply.1) };
    let confirming = home.and_then(|home| replicas::confirm(attempt, connection, home));
    confirming.map_or_else(|| Step::Fail(settling::fault(left)), Step::Wait)
}

fn no_era_record(attempt: &impl Attempt) -> Fault {
    let why = "the lock's slot is moving, and the server may have forgotten grants: it has no era \
               record until the move has ended";
    Fault::new(FaultKind::Refusing, why).at(attempt.address())
}
