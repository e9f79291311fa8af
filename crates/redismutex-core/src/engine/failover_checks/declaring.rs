//! Declares a longer lease ahead of its request, and holds back the reply until that has settled.
//! `failover_state/declarations.rs` explains the words.

use crate::engine::connection::Connection;
use crate::engine::failover_checks::attempt::RequestAttempt;
use crate::engine::failover_checks::phase::{CheckPhase, NextStep};
use crate::engine::failover_checks::replicas;
use crate::engine::failover_state::declarations::{Declaration, Settlement};
use crate::engine::failover_state::eras::EraTracker;
use crate::engine::replica_check::CheckRequest;
use crate::engine::server_facts::Replication;
use crate::machine::Response;
use crate::protocol::failover::declaration::{
    self, ALLOW_LEASES, DeclareCall, UNDECLARED_COST, UNDECLARED_LEASE,
};
use crate::protocol::{Effect, Fault, FaultKind, Request, Verdict};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// Queues the declaration that `request` needs, unless an earlier one serves. Returns it if the
/// caller has to call `send_queued`, or may have to wait for it.
pub(super) fn queue(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    request: &Request,
) -> Option<Arc<Declaration>> {
    // Nobody relies on the lease of a stand-in.
    let (_, lease) = request.lease().filter(|_| !request.is_reclaim())?;
    let eras = attempt.eras().filter(|_| attempt.can_read_era())?;
    let needed = eras.protection.declaration_for(&request.keys, lease)?;
    let lane = attempt.lane();
    let now = attempt.sent();
    if let Some(serving) = eras.declarations.serving((lane, connection.id()), needed, now) {
        return (!serving.is_done()).then_some(serving);
    }
    let (family, bound_s) = needed;
    let opening = eras.key_opening(connection);
    let call = DeclareCall { family, bound_s, client: &attempt.client_name(), opening };
    eras.declarations.queue(lane, connection, call, now)
}

/// Declares each lease that runs, because the server may have lost its earlier declaration. A
/// holder that sends no request, such as a leaked guard, has no other way to do so.
pub(super) fn declare_running(attempt: &impl RequestAttempt, connection: &impl Connection) {
    let Some(eras) = attempt.eras().filter(|eras| eras.protection.declares_leases) else { return };
    for request in eras.leases.longest_running(attempt.sent(), |keys| keys.family()) {
        queue(attempt, connection, &request);
    }
    connection.send_queued();
}

/// Whether the caller would rely on `response` for longer than every key waits anyway. Renewals
/// and restores never wait: their lease has been declared before.
pub(super) fn must_settle(attempt: &impl RequestAttempt, response: &Response) -> bool {
    let request = attempt.request();
    let Ok(value) = &response.reply else { return false };
    let sets_lease = matches!(
        (request.effect(), request.verdict(value)),
        (Effect::Takes, Verdict::Granted) | (Effect::Replaces, Verdict::Done)
    );
    // A caller that would otherwise work without its lock gains nothing from waiting.
    sets_lease && request.lease_length() > UNDECLARED_LEASE && !attempt.is_optional()
}

/// Polls the `declaration` that holds back `response`.
pub(super) fn poll(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    declaration: &Arc<Declaration>,
    response: &Response,
    cx: &Context<'_>,
) -> Poll<NextStep> {
    let Some(eras) = attempt.eras() else { return Poll::Ready(NextStep::Finish(response.clone())) };
    let fault = match ready!(declaration.poll(eras.known_replicas(connection), response.sent, cx)) {
        Settlement::Settled => None,
        Settlement::Refused(refusal) => {
            warn_of_refusal(attempt, connection, eras, refusal);
            None
        }
        // Only the declaration has failed: the request itself was executed.
        Settlement::Failed(fault) => Some(Fault { kind: FaultKind::Unknown, ..fault }),
        Settlement::NeedsWait(replicas) => {
            let request = CheckRequest { replicas, ..replicas::check_request(attempt, eras) };
            declaration.send_wait(connection, request);
            let phase = CheckPhase::Settling(declaration.clone(), response.clone());
            return Poll::Ready(NextStep::Wait(phase));
        }
        Settlement::SettlesAt(settled) if settled <= response.sent => None,
        Settlement::SettlesAt(settled) => {
            Some(declaration::unsettled(&attempt.address(), attempt.now().until(settled)))
        }
    };
    let mut response = response.clone();
    if let Some(fault) = fault {
        response.reply = Err(fault);
    }
    Poll::Ready(NextStep::Finish(response))
}

fn warn_of_refusal(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    eras: &EraTracker,
    refusal: Fault,
) {
    // Such a client has been warned that it detects no failover at all.
    let is_unprotected = !attempt.can_read_era()
        || eras.denies_record()
        || connection.facts().replication == Replication::Hidden;
    if !is_unprotected && eras.declarations.should_warn() {
        let why = Fault::not_sent(refusal.facts()).at("the script that declares a lease");
        let why = if refusal.is_acl_denial() { why.with_hint(ALLOW_LEASES) } else { why };
        attempt.degraded(UNDECLARED_COST, why);
    }
}
