//! The stand-in of a block that cannot be stopped, such as a `with` block of Python.
//!
//! If the block's lease runs out unnoticed, the stand-in holds the key until the block ends, so
//! that no rival starts beside it. Nobody relies on a stand-in, and the lease stays lost.

use super::lease::backoff_for;
use super::{Doubt, LeaseState, Response};
use crate::defaults::DEFAULT_RENEWALS_PER_LEASE;
use crate::lease::deadline;
use crate::protocol::ReclaimReply;
use crate::{ConnectionId, Instant};
use std::time::Duration;

/// The state of one lease's stand-in. Most never send a request.
#[derive(Debug, Default)]
pub(crate) struct StandIn {
    is_in_block: bool,
    /// Whether no further reclaim may be sent.
    is_over: bool,
    is_in_flight: bool,
    /// Set if a reclaim was written since the last release.
    unreleased: Option<Doubt>,
    last_success: Option<HeldKey>,
}

/// A key that the stand-in has set on `connection`, and which lasts at least `until` then.
#[derive(Clone, Copy, Debug)]
struct HeldKey {
    connection: Option<ConnectionId>,
    until: Instant,
}

/// What the watchdog does for a lease that it can no longer renew.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StandInStep {
    Reclaim { expiry: Duration, only_renews: bool },
    WaitUntil(Instant),
    End,
}

impl StandIn {
    pub(crate) fn set_in_block(&mut self, is_in_block: bool) {
        self.is_in_block = is_in_block;
    }

    /// Makes the next step the last.
    pub(crate) fn dismiss(&mut self) {
        self.is_over = true;
    }

    pub(crate) fn step(&mut self, now: Instant, lease: &LeaseState) -> StandInStep {
        let is_wanted = self.is_in_block && !self.is_over;
        match lease.stand_in_length(now) {
            Some(_) if !is_wanted => StandInStep::End,
            Some(expiry) if self.is_in_flight => StandInStep::WaitUntil(now + backoff_for(expiry)),
            Some(expiry) => {
                self.is_in_flight = true;
                StandInStep::Reclaim { expiry, only_renews: self.last_success.is_some() }
            }
            None => StandInStep::End,
        }
    }

    /// Takes the response to a reclaim for `expiry`. Returns the time of the next step, or `None`
    /// if the stand-in has to [`end`](Self::end).
    pub(crate) fn on_response(
        &mut self,
        now: Instant,
        expiry: Duration,
        response: &Response,
        written: Doubt,
    ) -> Option<Instant> {
        self.is_in_flight = false;
        let reply = response.reply.clone().and_then(|value| ReclaimReply::parse(&value));
        if written != Doubt::None {
            let earlier = self.unreleased.unwrap_or_default();
            self.unreleased = Some(match &reply {
                Err(fault) if fault.may_have_run() => earlier.and(written),
                Ok(_) if earlier.is_cleared_by(response) => Doubt::None,
                _ => earlier,
            });
        }
        let retry_at = now + backoff_for(expiry);
        let next = match reply {
            Ok(ReclaimReply::Held) => {
                let until = deadline(response.sent, expiry);
                self.last_success = Some(HeldKey { connection: response.connection, until });
                retry_at.max(response.sent + expiry / DEFAULT_RENEWALS_PER_LEASE)
            }
            Ok(ReclaimReply::Gone) if self.was_deleted(response) => return None,
            // The key has expired, or another server process has answered.
            Ok(ReclaimReply::Gone) => {
                self.last_success = None;
                now
            }
            Ok(ReclaimReply::Later) => retry_at,
            Ok(ReclaimReply::Never) => return None,
            Err(fault) if fault.is_worth_another_try() => retry_at,
            Err(_) => return None,
        };
        (!self.is_over).then_some(next)
    }

    /// Whether a key that is gone cannot have expired or been forgotten, so that someone wants it
    /// free.
    fn was_deleted(&self, response: &Response) -> bool {
        self.last_success
            .is_some_and(|key| key.connection == response.connection && response.read < key.until)
    }

    /// Ends the stand-in. If it may have the key, returns the doubt that its release has to settle.
    /// A reclaim that is still in flight calls for another release at its response.
    pub(crate) fn end(&mut self) -> Option<Doubt> {
        self.is_over = true;
        self.unreleased.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::LossReason;
    use crate::protocol::{Fault, Value};

    const START: Instant = Instant(1_000_000_000);
    const LEASE: Duration = Duration::from_secs(6);
    const SECOND: Duration = Duration::from_secs(1);
    const ON_FIRST: Doubt = Doubt::On(ConnectionId(1));

    fn expired() -> LeaseState {
        LeaseState::new(START, LEASE, None)
    }

    fn in_block() -> StandIn {
        StandIn { is_in_block: true, ..StandIn::default() }
    }

    fn reply(at: Instant, connection: u64, number: i64) -> Response {
        let connection = Some(ConnectionId(connection));
        Response { sent: at, read: at, connection, reply: Ok(Value::Int(number)) }
    }

    #[test]
    fn only_a_renewed_lease_that_has_run_out_in_a_block_is_reclaimed() {
        let mut taken = LeaseState::new(START + LEASE, LEASE, None);
        assert_eq!(in_block().step(START, &taken), StandInStep::End);
        taken.lose(LossReason::TakenAway);
        for lease in
            [taken, expired().without_renewal(), LeaseState::new(START, LEASE, Some(START))]
        {
            assert_eq!(in_block().step(START, &lease), StandInStep::End);
        }
        assert_eq!(StandIn::default().step(START, &expired()), StandInStep::End);
        let first = StandInStep::Reclaim { expiry: LEASE, only_renews: false };
        assert_eq!(in_block().step(START, &expired()), first);
    }

    #[test]
    fn key_ends_at_max_hold() {
        let lease = LeaseState::new(START, LEASE, Some(START + SECOND));
        let last = StandInStep::Reclaim { expiry: SECOND, only_renews: false };
        assert_eq!(in_block().step(START, &lease), last);
        assert_eq!(in_block().step(START + SECOND, &lease), StandInStep::End);
    }

    #[test]
    fn missing_key_is_final_only_on_its_connection_and_within_its_lease() {
        for (later, connection, is_final) in
            [(SECOND, 1, true), (SECOND, 2, false), (LEASE, 1, false)]
        {
            let mut stand_in = in_block();
            stand_in.on_response(START, LEASE, &reply(START, 1, 1), ON_FIRST);
            let gone = reply(START + later, connection, 3);
            assert_eq!(stand_in.on_response(gone.read, LEASE, &gone, ON_FIRST).is_none(), is_final);
        }
    }

    #[test]
    fn reclaim_in_flight_at_the_end_is_released_after_its_response() {
        let mut stand_in = in_block();
        stand_in.step(START, &expired());
        assert!(matches!(stand_in.step(START, &expired()), StandInStep::WaitUntil(_)));
        assert_eq!(stand_in.end(), None);
        let silence = Response::fault(START, START, None, Fault::unknown("no reply"));
        assert_eq!(stand_in.on_response(START, LEASE, &silence, ON_FIRST), None);
        assert_eq!(stand_in.end(), Some(ON_FIRST));
        assert_eq!(stand_in.end(), None);
    }
}
