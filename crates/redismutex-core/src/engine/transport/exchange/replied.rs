//! What follows from a reply, or from its absence.

use super::{Exchange, MAX_HISTORY_REQUESTS, MAX_REDIRECTS, Phase};
use crate::Instant;
use crate::engine::failover::restore_claim::RestoreClaim;
use crate::engine::{Connection, Env};
use crate::machine::Response;
use crate::protocol::plain::Dialect;
use crate::protocol::{Command, Fault, FaultKind, Value};
use std::sync::Arc;
use std::time::Duration;

impl<E: Env> Exchange<E> {
    /// What follows from a reply: `None`, the exchange goes on.
    pub(super) fn replied(
        &mut self,
        connection: &Arc<E::Connection>,
        reply: Result<Value, Fault>,
        read: Instant,
    ) -> Option<Response> {
        let may_be_batched = std::mem::take(&mut self.may_be_batched);
        let fault = match reply {
            Ok(Value::Nil) if may_be_batched => {
                self.write(connection.clone(), false);
                return None;
            }
            Ok(value) => {
                self.node.works();
                self.report_fallbacks(connection);
                if value == Value::Int(0) && self.may_be_forgotten() {
                    self.write(connection.clone(), false);
                    return None;
                }
                if value == Value::Int(1) && matches!(self.request.command, Command::Release { .. })
                {
                    self.wake_waiters_of_moving_slot();
                }
                if let Some(refused) = self.refused.take()
                    && !matches!(self.request.command, Command::Inspect { .. })
                {
                    self.node.adopt(self.dialect, &self.request.keys.lock, &refused);
                }
                if let (Some(voter), Some(RestoreClaim { lease, .. })) = (self.voter, &self.holder)
                {
                    lease.missing_votes.answered(voter, value != Value::Int(0), lease.deadline());
                }
                let id = connection.id();
                self.was_granted(id, &value);
                let reply = match self.may_be_cut(id) && value != Value::Int(0) {
                    true => Err(Fault::unknown("an earlier extension may still shorten the lease")),
                    false => Ok(value),
                };
                let answered = Response { sent: self.sent, read, connection: Some(id), reply };
                let Some(question) = self.question(connection, &answered) else {
                    return Some(answered);
                };
                self.phase = Phase::Acknowledging(connection.clone(), question, answered);
                return None;
            }
            Err(fault) => fault,
        };
        if !self.is_wanted {
            return Some(self.unwanted());
        }
        match &*fault.code {
            _ if self.digest_refused.is_none() && fault.refuses_digests() => {
                self.digest_refused = Some(fault);
                self.write(connection.clone(), true);
                return None;
            }
            "NOSCRIPT" => {
                self.write(connection.clone(), true);
                return None;
            }
            code if (code == "SETTLING" && self.settlings < MAX_HISTORY_REQUESTS)
                || self.is_to_ask_first(connection.id(), &fault) =>
            {
                self.must_settle = true;
                self.write(connection.clone(), false);
                return None;
            }
            // The slot is moving, and the keys are not all at one place. Redis 6.2 says ASK to
            // that, though the lock may still be here: it alone decides where to go.
            "TRYAGAIN" | "ASK"
                if self.dialect == Dialect::Scripts
                    && !self.asking
                    && !self.request.needs_its_script() =>
            {
                self.dialect = Dialect::LockOnly;
                self.write(connection.clone(), false);
                return None;
            }
            // The login has ended, as that by a token does: a new connection asks for another one.
            "NOAUTH" if !std::mem::replace(&mut self.has_logged_in_anew, true) => {
                connection.close("the server no longer knows our login");
                self.phase = Phase::Connecting(self.node.connection(self.lane));
                return None;
            }
            "MOVED" | "ASK" if self.redirects < MAX_REDIRECTS => {
                if let Some(phase) = self.redirected(connection, &fault) {
                    self.redirects += 1;
                    self.phase = phase;
                    return None;
                }
            }
            _ => {}
        }
        let fault = self.left(fault);
        if fault.is_about_the_way() && !self.request.needs_its_script() {
            return self.try_next_dialect(connection, fault);
        }
        Some(self.fault(fault))
    }

    /// A request succeeded: reports what it had to do without.
    fn report_fallbacks(&mut self, connection: &E::Connection) {
        if let Some(refused) = self.digest_refused.take()
            && self.dialect.script(&self.request).is_some()
        {
            self.node.adopt_source(&self.request.keys.lock, refused);
        }
        // The other dialects have a warning of their own.
        if connection.server().is_none()
            && self.dialect == Dialect::Scripts
            && matches!(self.request.command, Command::Acquire { .. })
        {
            self.warn_of_unknown_history(Fault::not_sent("INFO is refused, or names no run_id"));
        }
    }

    fn redirected(&mut self, connection: &Arc<E::Connection>, fault: &Fault) -> Option<Phase<E>> {
        let address = self.route.redirect(fault)?;
        self.asking = &*fault.code == "ASK";
        if self.asking {
            self.node = self.route.target(&self.node, &address);
        } else if self.route.is_to_learn(self.node.env().now()) {
            let reply = self.route.ask_for_slots(&**connection)?;
            return Some(Phase::Mapping(connection.clone(), reply, address));
        } else {
            self.node = self.route.owner(&self.request.keys, &self.node, &address);
        }
        Some(Phase::Connecting(self.node.connection(self.lane)))
    }

    pub(super) fn try_next_dialect(
        &mut self,
        connection: &Arc<E::Connection>,
        fault: Fault,
    ) -> Option<Response> {
        let refused = self.refused.get_or_insert(fault).clone();
        let Some(next) = self.dialect.next() else {
            return Some(self.fault(refused));
        };
        self.dialect = next;
        // A look takes nothing that would have to be released.
        let takes_nothing = matches!(self.request.command, Command::Inspect { .. });
        if takes_nothing || next.script(&self.request).is_some() {
            self.write(connection.clone(), false);
        } else {
            let reply = connection.send(&[next.probe(&self.request)]).pop()?;
            self.phase = Phase::Probing(connection.clone(), reply);
        }
        None
    }

    pub(super) fn unwanted(&self) -> Response {
        self.fault(Fault::not_sent("it was decided without this server"))
    }

    pub(super) fn fault(&self, fault: Fault) -> Response {
        let now = self.node.env().now();
        let is_silent = matches!(fault.kind, FaultKind::NotSent | FaultKind::Unknown);
        if self.is_wanted && (is_silent || &*fault.code == "CLUSTERDOWN") {
            // Another server may know who has the slot now.
            self.route.unreachable(&self.request.keys, &self.node);
        }
        Response::fault(self.sent, now, self.written_on, fault)
    }

    pub(crate) fn timed_out(&self) -> Response {
        let address = self.node.env().address();
        self.fault(match self.phase {
            Phase::Seeking(_) | Phase::Connecting(_) if self.written_on.is_none() => {
                let step = self.node.connecting_step(self.lane);
                let step = if step.is_empty() { step } else { format!(": {step} took too long") };
                Fault::not_sent(format!("no connection to {address} in time{step}"))
            }
            _ if self.written_on.is_none() => {
                self.suspect(Duration::MAX);
                Fault::not_sent(format!("no reply from {address} in time"))
            }
            _ => {
                self.suspect(Duration::MAX);
                Fault::unknown(format!("no reply from {address} in time"))
            }
        })
    }
}
