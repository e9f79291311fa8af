//! Holds back a reply until enough replicas have its write, or the server is known to be the
//! primary.

use super::FailoverChecks;
use crate::ConnectionId;
use crate::engine::connection::Connection;
use crate::engine::failover_checks::attempt::RequestAttempt;
use crate::engine::failover_checks::phase::{CheckPhase, NextStep};
use crate::engine::failover_checks::preflight::{self, gated_eras};
use crate::engine::failover_checks::{one_address, replicas, waking};
use crate::engine::failover_state::era_cache::Era;
use crate::engine::failover_state::standing::NEW_HISTORY;
use crate::engine::replica_check::ReplicaCheck;
use crate::machine::Response;
use crate::machine::exchange::{AfterWait, WrittenHistory, after_wait};
use crate::protocol::failover::{EraReport, WaitReply, unacknowledged};
use crate::protocol::{Fault, Verdict};
use std::sync::Arc;

/// What was known when the request was written, for checking later that replicas have the write.
pub(super) struct WritePoint {
    /// The sequence number of the first WAIT that covers the write.
    first_wait: u64,
    /// The check that has travelled with this very write.
    check: Option<Arc<ReplicaCheck>>,
    era: Option<Era>,
    /// The report with the replication id, if the lock's slot has none of its own.
    node_report: Option<Arc<EraReport>>,
}

impl FailoverChecks {
    /// Call this after the request, or a failover check that precedes it, has been written.
    pub(crate) fn on_written(&mut self, attempt: &impl RequestAttempt, connection: ConnectionId) {
        let eras = attempt.eras().filter(|eras| eras.protection.checks_replicas());
        self.write_point = eras.map(|eras| {
            let first_wait = eras.acknowledgements.next();
            let check = self.early.take_check();
            if eras.protection.replicas == 0 {
                return WritePoint { first_wait, check, era: None, node_report: None };
            }
            let era = preflight::era(attempt, connection);
            let node_report = match era.as_ref().is_some_and(Era::was_read) {
                true => None,
                false => preflight::node_report(eras, attempt.lane(), connection),
            };
            WritePoint { first_wait, check, era, node_report }
        });
    }

    /// Finishes with `response`, or first asks the replicas if the reply does not count yet.
    pub(crate) fn acknowledge(
        &mut self,
        attempt: &impl RequestAttempt,
        connection: &impl Connection,
        verdict: Verdict,
        response: Response,
    ) -> NextStep {
        self.take_reading(attempt, connection);
        if let Some(authority) = waking::on_reply(attempt, connection, verdict, &response) {
            return authority.apply(response);
        }
        let effect = attempt.request().effect();
        let early_check = self.write_point.as_mut().and_then(|written| written.check.take());
        if response.reply.is_err() || !replicas::needs_acknowledgement(effect, verdict) {
            return match early_check {
                // A holder must hear of its loss at once.
                Some(check) if verdict != Verdict::NotOurs => {
                    NextStep::Wait(CheckPhase::Draining(check, response))
                }
                _ => NextStep::Finish(response),
            };
        }
        if let (Some(eras), Some(written)) = (attempt.eras(), &self.write_point)
            && !eras.trusts(attempt.lane(), connection, attempt.now())
        {
            let check = early_check
                .unwrap_or_else(|| replicas::wait(attempt, connection, eras, written.first_wait));
            return NextStep::Wait(CheckPhase::Acknowledging(check, response));
        }
        one_address::judge(attempt, connection, response.sent).apply(response)
    }

    pub(super) fn on_acknowledged(
        &self,
        attempt: &impl RequestAttempt,
        outcome: Result<WaitReply, Fault>,
        response: Response,
    ) -> NextStep {
        let needed = attempt.eras().map_or(0, |eras| eras.protection.replicas);
        let fault = match outcome {
            Ok(it) => match after_wait(&it, self.written_history(attempt), attempt.tries()) {
                AfterWait::CountReplicas if !replicas::has_enough(attempt, &it) => {
                    unacknowledged(it.replicas, needed)
                }
                AfterWait::CountReplicas => return NextStep::Finish(response),
                // A second copy would find the lock gone, and its caller would not know why.
                AfterWait::Resend(_) if attempt.request().may_release() => {
                    Fault::unknown(NEW_HISTORY)
                }
                AfterWait::Resend(reason) => return NextStep::Resend(reason),
                AfterWait::LeaveReplica => {
                    attempt.leave_replica();
                    Fault::unknown("the server became a replica before the lease was acknowledged")
                }
                AfterWait::GiveUp => {
                    Fault::unknown("the replication id of the server keeps changing")
                }
            },
            Err(fault) => replicas::wait_failed(fault),
        };
        NextStep::Finish(Response { reply: Err(fault), ..response })
    }

    fn written_history(&self, attempt: &impl RequestAttempt) -> WrittenHistory<'_> {
        let written = self.write_point.as_ref();
        let era = written.and_then(|written| written.era.as_ref());
        if gated_eras(attempt).is_none() || era.is_some_and(Era::lacks_history) {
            return WrittenHistory::Unavailable;
        }
        let report = era.and_then(|era| era.report.as_ref());
        let report = report.or_else(|| written?.node_report.as_ref());
        report.map_or(WrittenHistory::Unread, |report| WrittenHistory::Known(&report.history))
    }
}
