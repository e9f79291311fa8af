//! Grants in a cluster slot that is being migrated key by key. A script there can access only the
//! lock key, so the client checks for a failover pause with a second script.

use crate::Instant;
use crate::engine::connection::Connection;
use crate::engine::failover_checks::attempt::RequestAttempt;
use crate::engine::failover_checks::era_check::{self, ReplicaEvidence};
use crate::engine::failover_checks::phase::{CheckPhase, NextStep};
use crate::engine::failover_checks::replicas;
use crate::engine::shared_reply::SharedResult;
use crate::protocol::failover::{self, EraReport, PauseOrigin, ScriptForm};
use crate::protocol::{Fault, FaultKind, Value, Verdict};
use std::sync::Arc;

/// Runs `check_era.lua` if `reply` (a grant or an ASK redirect) implies that the lock had no
/// holder: the server may have forgotten one. The check runs after the request, because a failover
/// could happen between an earlier check and the request.
pub(crate) fn verify(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    reply: Result<Value, Fault>,
    read: Instant,
) -> NextStep {
    let needs_check = attempt.takes_in_moving_slot()
        && match &reply {
            Ok(value) => attempt.request().verdict(value) == Verdict::Granted,
            Err(fault) => fault.is_ask(),
        };
    if !needs_check {
        return NextStep::Reply(reply, read);
    }
    let home = attempt.home_slot();
    let era_reply = match home {
        Some(home) => era_check::send(
            attempt,
            connection,
            home,
            ReplicaEvidence::default(),
            ScriptForm::Source,
        ),
        None => era_check::send_without_record(attempt, connection),
    };
    match era_reply {
        Some(pending) => {
            NextStep::Wait(CheckPhase::Verifying(pending, home, Arc::new((reply, read))))
        }
        None => NextStep::Fail(Fault::unknown("the server was not asked for its history")),
    }
}

/// Accepts `reply` unless `era_reply` shows that the server is in its pause.
pub(super) fn on_verified(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    home: Option<u16>,
    reply: &SharedResult,
    era_reply: Result<Value, Fault>,
) -> NextStep {
    let report = era_reply.as_ref().ok().and_then(EraReport::parse);
    let left = report.as_ref().map(|report| report.left).filter(|left| !left.is_zero());
    let outcome = match (home, era_reply) {
        (_, Err(fault)) if fault.is_redirect() => Err(no_era_record(attempt)),
        (Some(home), era_reply) => {
            era_check::learn(attempt, connection, home, attempt.sent(), era_reply)
        }
        // A server without slots cannot store when its pause began, so the pause may never end.
        (None, _) if left.is_some() => Err(no_era_record(attempt)),
        (None, era_reply) => era_reply.map(drop),
    };
    if let Err(fault) = outcome {
        return NextStep::Fail(attempt.leave_if_replica(fault));
    }
    let Some(left) = left else { return NextStep::Reply(reply.0.clone(), reply.1) };
    let confirming = home.and_then(|home| replicas::confirm(attempt, connection, home));
    if let Some(eras) = attempt.eras()
        && report.as_ref().is_some_and(EraReport::is_young_wait)
    {
        return NextStep::Fail(eras.young.fault_at(&attempt.address(), left));
    }
    let origin = report.map_or(PauseOrigin::Unknown, |report| PauseOrigin::of(&report, None));
    let paused = || {
        NextStep::Fail(failover::fault_at(
            &attempt.address(),
            left,
            origin.in_cluster(),
            connection.facts().may_evict,
        ))
    };
    confirming.map_or_else(paused, NextStep::Wait)
}

fn no_era_record(attempt: &impl RequestAttempt) -> Fault {
    let why = "the lock's slot is moving, and until the move has ended, the client must assume \
               that the server may have forgotten grants";
    Fault::new(FaultKind::Refusing, why)
        .with_hint("retry when the slot migration has finished")
        .at(attempt.address())
}
