//! Ends an exchange without a reply, and chooses the fault that tells the caller most.

use super::{Exchange, Phase};
use crate::engine::connection::Connection;
use crate::engine::env::Env;
use crate::engine::failover_checks::attempt::RequestAttempt as _;
use crate::engine::failover_checks::one_address;
use crate::engine::failover_checks::phase::{CheckPhase, PrimaryCheck};
use crate::engine::transport::target::RoutedRequest;
use crate::machine::Response;
use crate::protocol::failover::{confirmation, unanswered_wait};
use crate::protocol::{Fault, FaultKind};
use std::time::Duration;

impl<E: Env> Exchange<E> {
    /// Ends a request that its quorum no longer needs.
    pub(super) fn unwanted(&self) -> Response {
        self.fail(Fault::not_sent("the other servers decided before this one replied"))
    }

    /// Reports `fault` to the route, which may look for another server, and ends the request.
    pub(super) fn fail(&self, fault: Fault) -> Response {
        let RoutedRequest { request, route, node, lane, sent, .. } = &self.target;
        let now = node.env().now();
        let is_replaced = self.connection().is_some_and(|it| it.is_closed())
            && fault.code.is_empty()
            && node.current(*lane).is_some();
        if is_replaced {
            return Response::fault(*sent, now, self.written_on, fault.with_new_connection());
        }
        if self.connection().is_some() {
            route.on_refusal(node, &fault);
        }
        // A `SeedDialer` has asked the other servers itself.
        let fault = match !self.is_withdrawn() && !matches!(self.phase, Phase::Seeking(_)) {
            true => route.request_failed(&request.keys, node, fault),
            false => fault,
        };
        if fault.is_wrong_setting() {
            // The server is back, so the callers that have skipped it must get this error.
            node.outage.end();
        }
        let fault =
            if request.needs_its_script() { fault.without_remedy_of_commands() } else { fault };
        Response::fault(*sent, now, self.written_on, fault)
    }

    /// Gives up on a silent node whose slot has a new owner, where the caller repeats the request.
    pub(super) fn left_for_successor(&self) -> Response {
        self.suspect(Duration::MAX);
        let why = format!("no reply from {}, which has been replaced", self.target.address());
        let kind = if self.written_on.is_some() { FaultKind::Unknown } else { FaultKind::NotSent };
        self.fail(Fault::new(kind, why).with_new_connection())
    }

    /// The refusal of the last attempt to connect, if the request waits for another attempt.
    pub(crate) fn last_refusal(&self) -> Option<Fault> {
        let Phase::Connecting(_) = self.phase else { return None };
        self.target.node.refused_setting(self.target.lane)
    }

    pub(crate) fn timed_out(&self) -> Response {
        if let Phase::Failover(_, CheckPhase::Draining(_, response)) = &self.phase {
            return response.clone();
        }
        let address = self.target.address();
        self.suspect(Duration::MAX);
        if let Some(fault) = self.known_cause() {
            return self.fail(fault);
        }
        let fault = self.unanswered(&address);
        if self.is_fetching_login() {
            return self.fail(fault.without_outage());
        }
        self.fail(if self.has_awaited_server() { fault.timed_out() } else { fault })
    }

    /// A fault that explains a timeout. The answer of one server outranks the silence of another.
    fn known_cause(&self) -> Option<Fault> {
        let fault = match &self.phase {
            Phase::Refused(fault) | Phase::FollowingName(_, fault) => Some(Fault::clone(fault)),
            Phase::Seeking(seeds) => seeds.wrong_setting(),
            // The attempt may be too young to have met the refusal that the last one has.
            Phase::Connecting(connecting) if self.is_optional() => {
                connecting.wrong_setting().or_else(|| self.last_refusal())
            }
            Phase::Connecting(connecting) => connecting.wrong_setting(),
            Phase::Failover(
                connection,
                CheckPhase::CheckingPrimary(PrimaryCheck::AddressProbe, _),
            ) => Some(one_address::unanswered(&self.target, &**connection)),
            _ => None,
        };
        fault.or_else(|| self.owner_watch.as_ref()?.fault())
    }

    /// Says what has not come in time, and whether the request may have run.
    fn unanswered(&self, address: &str) -> Fault {
        let needs_replicas = self.target.route.acknowledged_by() > 0;
        match &self.phase {
            Phase::Failover(_, CheckPhase::CheckingPrimary(PrimaryCheck::Sentinels(_), _)) => {
                confirmation::fault(address)
            }
            Phase::Failover(_, CheckPhase::Acknowledging(..)) if needs_replicas => {
                unanswered_wait(address)
            }
            _ if self.written_on.is_some() => {
                Fault::unknown(format!("no reply from {address} in time"))
            }
            _ if self.connection().is_some() => {
                Fault::not_sent(format!("no reply from {address} in time"))
            }
            _ => {
                let step = self.target.node.connecting_step(self.target.lane);
                let step = if step.is_empty() { step } else { format!(": {step}") };
                let fault = Fault::not_sent(format!("no connection to {address} in time{step}"));
                self.last_refusal().iter().fold(fault, Fault::and)
            }
        }
    }
}
