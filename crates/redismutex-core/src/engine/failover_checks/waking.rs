//! Holds back a grant from a cluster's primary that has been silent, and so may have been replaced.
//!
//! WAIT ends at once if a replica still follows the server. Otherwise its timeout gives the server
//! time to hear from its peers, and the INFO behind it shows whether it has stepped down. A server
//! without a backlog has had no replica that could replace it, and so gets only the INFO.

use crate::engine::connection::Connection;
use crate::engine::failover_checks::attempt::RequestAttempt;
use crate::engine::failover_checks::authority::Authority;
use crate::engine::failover_checks::phase::PrimaryCheck;
use crate::engine::failover_state::wakefulness::Wakefulness;
use crate::engine::replica_check::{CheckRequest, ReplicaCheck};
use crate::machine::Response;
use crate::protocol::failover::WaitReply;
use crate::protocol::{Fault, FaultKind, Verdict};
use std::time::Duration;

/// A node serves the cluster bus at least every 100 ms.
const TIME_TO_HEAR_PEERS: Duration = Duration::from_millis(200);

fn watch(attempt: &impl RequestAttempt) -> Option<&Wakefulness> {
    attempt.eras()?.wakefulness.as_ref()
}

/// Takes a reply. `None` unless it is a grant that needs a check.
pub(super) fn on_reply(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    verdict: Verdict,
    response: &Response,
) -> Option<Authority> {
    let watch = watch(attempt)?;
    let is_doubted = verdict == Verdict::Granted && !watch.holds(response.read);
    watch.on_reply(response.sent, response.read);
    if is_doubted && !attempt.ignores_pauses() { ask(attempt, connection) } else { None }
}

fn ask(attempt: &impl RequestAttempt, connection: &impl Connection) -> Option<Authority> {
    let replicas = u32::from(watch(attempt)?.has_backlog());
    let request = CheckRequest { replicas, timeout: TIME_TO_HEAR_PEERS, sent: attempt.now() };
    let checks = &attempt.eras()?.acknowledgements;
    // Replies arrive in order, so a check that is still unanswered was written after the grant.
    let first_wait = if checks.is_waiting(attempt.lane()) { 0 } else { checks.next() };
    let check = checks.ask(attempt.lane(), connection, first_wait, request);
    Some(Authority::Checking(PrimaryCheck::Waking(check)))
}

/// Takes the `outcome` of [`PrimaryCheck::Waking`].
pub(super) fn on_checked(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    check: &ReplicaCheck,
    outcome: Result<WaitReply, Fault>,
) -> Authority {
    let Some(watch) = watch(attempt) else { return Authority::Confirmed };
    match outcome {
        Ok(reply) if !reply.is_primary => {
            attempt.leave_replica();
            let why = "the server was replaced while it was silent, so its grant does not count";
            Authority::Denied(Fault::unknown(why).at(attempt.address()).with_new_connection())
        }
        // Only the check has failed: the request itself was executed.
        Err(fault) if fault.may_pass() => {
            Authority::Denied(Fault { kind: FaultKind::Unknown, ..fault })
        }
        // A server that refuses the check must still grant locks.
        outcome => {
            let has_backlog = outcome.is_ok_and(|reply| reply.has_backlog);
            watch.set_has_backlog(has_backlog);
            if has_backlog
                && !check.has_wait()
                && let Some(checking) = ask(attempt, connection)
            {
                return checking;
            }
            watch.on_confirmed(check.sent);
            Authority::Confirmed
        }
    }
}
