//! Requests whose reply only counts after enough replicas have acknowledged the write.

use super::{Exchange, MAX_HISTORY_REQUESTS, Phase};
use crate::ConnectionId;
use crate::engine::failover::acknowledgements::ReplicaCheck;
use crate::engine::failover::eras::Era;
use crate::engine::{Connection, Env};
use crate::machine::Response;
use crate::protocol::settling::{Acknowledged, unacknowledged, unconfirmed};
use crate::protocol::{AcquireReply, BeginReply, Command, Fault, FaultKind, Turn, Value};
use std::sync::Arc;
use std::time::Duration;

/// Replicas have the length of the lease divided by this to acknowledge it.
const ACKNOWLEDGE_TIMEOUT_DIVISOR: u32 = 10;
/// Shorter than an acquire waits for a reply, so that the error can name the missing replicas.
const MAX_ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_millis(500);
/// A request that asks for no lease counts as one for a lease of this length.
const ASSUMED_LEASE: Duration = Duration::from_secs(1);

/// What has to be known of a request when its reply is judged.
pub(super) struct WritePoint {
    /// The first question to the replicas that covers it.
    question: u64,
    /// What the server had said of its history before.
    era: Option<Era>,
}

impl<E: Env> Exchange<E> {
    /// To be called when the request has been written.
    pub(super) fn written_in(&self, connection: ConnectionId) -> Option<WritePoint> {
        let eras = self.node.eras().filter(|eras| eras.replicas > 0)?;
        Some(WritePoint { question: eras.acknowledgements.next(), era: self.era(connection) })
    }

    fn patience(&self) -> Duration {
        let lease = match self.request.command {
            Command::Acquire { expiry, .. }
            | Command::Renew { expiry, .. }
            | Command::Extend { expiry, .. } => expiry,
            _ => ASSUMED_LEASE,
        };
        (lease / ACKNOWLEDGE_TIMEOUT_DIVISOR).min(MAX_ACKNOWLEDGE_TIMEOUT)
    }

    /// What the replicas have to be asked before this answer counts.
    pub(super) fn question(
        &self,
        connection: &Arc<E::Connection>,
        answered: &Response,
    ) -> Option<Arc<ReplicaCheck>> {
        let (eras, written) = (self.node.eras()?, self.written_in.as_ref()?);
        let value = answered.reply.as_ref().ok()?;
        let is_promise = match self.request.command {
            Command::Acquire { .. } => AcquireReply::is_grant(value),
            Command::OnceBegin { .. } => {
                BeginReply::parse(value).is_ok_and(|reply| reply.turn == Turn::Run)
            }
            Command::Renew { .. } | Command::Extend { .. } | Command::OnceEnd { .. } => {
                *value != Value::Int(0)
            }
            Command::Release { .. } | Command::Inspect { .. } => false,
        };
        is_promise.then(|| {
            let (lane, patience) = (self.lane, self.patience());
            let asks = &eras.acknowledgements;
            asks.ask(lane, &**connection, written.question, eras.replicas, patience, self.sent)
        })
    }

    /// The final answer, after the replicas were asked. `None`: the exchange goes on.
    pub(super) fn acknowledged(
        &mut self,
        connection: &Arc<E::Connection>,
        outcome: Result<Acknowledged, Fault>,
        answered: Response,
    ) -> Option<Response> {
        let needed = self.node.eras().map_or(0, |eras| eras.replicas);
        let era = self.written_in.as_ref().and_then(|written| written.era.clone());
        let has_history = self.eras().is_some() && !era.as_ref().is_some_and(Era::is_blind);
        let said = era.and_then(|era| era.said);
        let fault = match outcome {
            Ok(it) if it.history.is_empty() => {
                self.node.leave("its server is a replica now");
                Fault::unknown("the server became a replica before the lease was acknowledged")
            }
            // If scripts cannot read the history, only the role and the replicas are checked.
            Ok(it)
                if has_history && said.as_ref().is_none_or(|said| said.history != it.history) =>
            {
                // It has been replaced and reinstated meanwhile, and may have forgotten what it
                // said.
                if self.settlings < MAX_HISTORY_REQUESTS {
                    self.must_settle = true;
                    self.write(connection.clone(), false);
                    return None;
                }
                Fault::unknown("the server has another history each time that it is asked")
            }
            Ok(it) if it.replicas < needed.into() => unacknowledged(it.replicas, needed),
            Ok(_) => return Some(answered),
            Err(fault) => not_asked(fault),
        };
        Some(Response { reply: Err(fault), ..answered })
    }

    /// Where the server is not to settle before enough replicas follow it: asks them.
    pub(super) fn confirm(&self, connection: &Arc<E::Connection>, slot: u16) -> Option<Phase<E>> {
        let eras = self.node.eras().filter(|eras| eras.replicas > 0)?;
        let said = eras.on(self.lane, connection.id(), slot)?.said?;
        if !said.is_unconfirmed() {
            return None;
        }
        let (asks, next) = (&eras.acknowledgements, eras.acknowledgements.next());
        let question =
            asks.ask(self.lane, &**connection, next, eras.replicas, self.patience(), self.sent);
        Some(Phase::Confirming(connection.clone(), question, slot))
    }

    /// The replicas have answered. `None`: the request can be written all the same.
    ///
    /// # Errors
    /// Too few of them follow the server.
    pub(super) fn confirmed(
        &mut self,
        connection: &Arc<E::Connection>,
        slot: u16,
        outcome: Result<Acknowledged, Fault>,
    ) -> Result<Option<Phase<E>>, Fault> {
        let needed = self.node.eras().map_or(0, |eras| eras.replicas);
        self.settlings += 1;
        let fault = match outcome {
            Ok(it) if it.replicas >= needed.into() && self.settlings <= MAX_HISTORY_REQUESTS => {
                // The script compares the history with that of the server.
                return Ok(self.ask_about(connection, slot, Some(&it.history)));
            }
            Ok(it) => unconfirmed(it.replicas, needed),
            Err(fault) => not_asked(fault),
        };
        match self.request.command {
            Command::Acquire { .. } | Command::Renew { .. } | Command::Extend { .. } => Err(fault),
            _ => Ok(None),
        }
    }
}

/// The replicas could not be asked.
fn not_asked(fault: Fault) -> Fault {
    match fault.kind {
        // The request itself was executed.
        FaultKind::NotSent => Fault { kind: FaultKind::Unknown, ..fault },
        _ => fault.at("acknowledged_by needs WAIT and INFO"),
    }
}
