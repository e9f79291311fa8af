//! Sends what `preflight.rs` wants before a request, or instead of it.

use super::FailoverChecks;
use crate::Instant;
use crate::engine::connection::Connection;
use crate::engine::failover_checks::attempt::RequestAttempt;
use crate::engine::failover_checks::phase::{CheckPhase, NextStep, Preflight};
use crate::engine::failover_checks::preflight::{
    self, FirstStep, RequestState, SlotCheck, gated_eras,
};
use crate::engine::failover_checks::{era_check, withholding};
use crate::engine::failover_state::young::YoungStep;
use crate::engine::handshake::replies::{text, unless_refused};
use crate::engine::handshake::signed_uptime;
use crate::protocol::failover::EraRecord;
use crate::protocol::failover::operator::get_record;
use crate::protocol::failover::{STILL_UPTIME, STILL_UPTIME_COST};
use crate::protocol::{Effect, Fault, Value};

impl FailoverChecks {
    /// Sends the command that has to precede or replace the request, if there is one. `in_full`:
    /// use EVAL instead of EVALSHA.
    pub(crate) fn preflight<A: RequestAttempt>(
        &mut self,
        attempt: &mut A,
        connection: &A::Connection,
        in_full: bool,
    ) -> Option<Preflight> {
        if let Some(eras) = attempt.eras() {
            eras.on_request(attempt.request(), attempt.sent());
        }
        let own = RequestState {
            has_holder: self.holder.is_some(),
            needs_history: self.needs_history,
            lacks_vote: self.voter.is_some() && self.is_missing,
            has_looked: self.has_looked,
        };
        match preflight::first_step(attempt, connection.id(), own) {
            FirstStep::Request => None,
            FirstStep::Young(step) => Some(self.at_young_server(attempt, connection, step)),
            FirstStep::CompleteSlotMap => attempt.load_slot_map(connection).map(Preflight::SlotMap),
            FirstStep::RefreshSlotMap => {
                attempt.refresh_slot_map(connection).map(Preflight::SlotMap)
            }
            FirstStep::CheckNode(home) => {
                era_check::begin(attempt, connection, home, None).map(Preflight::Check)
            }
            FirstStep::CheckEra => self.check_era(attempt, connection).map(Preflight::Check),
            FirstStep::Restore(report) => {
                self.restore(attempt, connection, &report.history, in_full)
            }
        }
    }

    /// Sends the command of `step`. Without one, the request fails, so that no acquire is sent.
    fn at_young_server(
        &mut self,
        attempt: &impl RequestAttempt,
        connection: &impl Connection,
        step: YoungStep,
    ) -> Preflight {
        let slot = attempt.eras().map_or(0, |eras| preflight::server_slot(attempt, eras));
        let records_wait = attempt.request().effect() == Effect::Takes
            && attempt.eras().is_some_and(|eras| eras.protection.fails_over);
        self.has_looked |= matches!(step, YoungStep::Look) || records_wait;
        let phase = match step {
            YoungStep::CheckUptime => {
                let info = [b"INFO".to_vec(), b"server".to_vec()].into();
                connection.send(&[info]).pop().map(CheckPhase::CheckingUptime)
            }
            YoungStep::Look if !records_wait => {
                connection.send(&[get_record(slot)]).pop().map(CheckPhase::Looking)
            }
            YoungStep::Look | YoungStep::CheckEra => {
                era_check::begin(attempt, connection, slot, None)
            }
            YoungStep::Withhold(left) => return withholding::begin(attempt, connection, left),
        };
        match phase {
            Some(phase) => Preflight::Check(phase),
            None => Preflight::Refused(Fault::not_sent("nothing was sent")),
        }
    }

    /// Sends `check_era.lua`. In a cluster it runs first for the home slot, then for the lock's.
    /// `None` if the request need not wait for its reply.
    fn check_era(
        &mut self,
        attempt: &mut impl RequestAttempt,
        connection: &impl Connection,
    ) -> Option<CheckPhase> {
        let eras = gated_eras(attempt)?;
        let check = preflight::slot_check(attempt, eras, connection.id());
        let phase = match check {
            SlotCheck::Idle(slot)
                if attempt.tries().is_before_first_check() && self.holder.is_none() =>
            {
                era_check::record_slot(attempt, eras, connection, slot);
                None
            }
            SlotCheck::Home(slot) | SlotCheck::Own(slot) | SlotCheck::Idle(slot) => {
                era_check::begin(attempt, connection, slot, None)
            }
        };
        if !matches!(check, SlotCheck::Home(_)) {
            self.needs_history = false;
            attempt.count_era_check();
        }
        phase
    }
}

/// Takes the reply to the INFO that shows whether a young server's uptime grows.
pub(super) fn on_uptime(
    attempt: &impl RequestAttempt,
    reply: Result<Value, Fault>,
    read: Instant,
) -> NextStep {
    let uptime_s = match unless_refused(reply) {
        Ok(info) => info.as_ref().and_then(text).and_then(|info| signed_uptime(&info)),
        Err(fault) => return NextStep::Reply(Err(fault), read),
    };
    if attempt.eras().is_some_and(|eras| eras.young.on_uptime(uptime_s)) {
        attempt.degraded(STILL_UPTIME_COST, Fault::not_sent(STILL_UPTIME));
    }
    NextStep::Passed
}

/// Takes the reply to the GET of a young server's era record.
pub(super) fn on_look(
    attempt: &impl RequestAttempt,
    reply: Result<Value, Fault>,
    read: Instant,
) -> NextStep {
    let record = match unless_refused(reply) {
        Ok(stored) => stored.and_then(|stored| EraRecord::parse(stored.bytes()?)),
        Err(fault) => return NextStep::Reply(Err(fault), read),
    };
    if let Some(eras) = attempt.eras() {
        let has_pause = record.is_some_and(|record| record.kind.covers_lost_grants());
        eras.on_look(attempt.sent(), has_pause, attempt.now());
    }
    NextStep::Passed
}
