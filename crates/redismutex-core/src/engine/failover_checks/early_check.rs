//! Does the check travel with the request? With `acknowledged_by`, that saves a round trip.
//! Otherwise the check is sent after a reply that needs it.
//!
//! WAIT blocks its connection, so a needless one delays all later requests by a round trip to the
//! replicas, or by its timeout. The first row that fits decides.
//!
//! | the case | the check is sent |
//! |---|---|
//! | INFO names no replication id, so a proxy may run WAIT before the script | after the reply |
//! | the lock's slot is moving, so `check_era.lua` has to run before the check | after the reply |
//! | the last WAIT found too few replicas, or the server is known to pause | after the reply |
//! | the request is not expected to write anything that its caller relies on | after the reply |
//! | no other such request has lately been in flight | with the request |
//! | a few have, and no WAIT is unanswered | at the end of a write that requests share |
//! | any other | at the end of a corked write, or else after the reply |

use crate::engine::connection::{CallMode, Connection};
use crate::engine::failover_checks::attempt::RequestAttempt;
use crate::engine::failover_checks::{preflight, replicas};
use crate::engine::failover_state::eras::EraTracker;
use crate::engine::failover_state::recent_checks::CrowdMember;
use crate::engine::replica_check::{EarlyCheck, ReplicaCheck, WriteMode};
use crate::engine::reply::Reply;
use crate::protocol::{Prospect, Script, Verdict};
use std::sync::Arc;

/// A larger crowd takes several writes, and does better with one WAIT after its replies.
const MAX_SMALL_CROWD: usize = 8;

/// What one request knows about its early check.
#[derive(Default)]
pub(crate) struct EarlyCheckState {
    /// Whether a message has said that the lock is the caller's.
    pub(crate) was_handed: bool,
    /// The check behind the write that is under way.
    sent: Option<Arc<ReplicaCheck>>,
    crowd_member: Option<CrowdMember>,
}

impl EarlyCheckState {
    /// Sends the request's script, together with the check that its reply is likely to need.
    /// `FailoverChecks::on_written` has to follow.
    pub(crate) fn call(
        &mut self,
        attempt: &impl RequestAttempt,
        connection: &impl Connection,
        script: Script,
        mode: CallMode,
    ) -> Reply {
        let request = attempt.request();
        let Some(eras) = acknowledging_eras(attempt) else {
            return connection.call(script, request, mode);
        };
        if !self.facts(attempt, connection, eras).expects_check() {
            return connection.call(script, request, mode);
        }
        let lane = attempt.lane();
        self.crowd_member = Some(eras.recent_checks.join_crowd(lane));
        let crowd = eras.recent_checks.count_crowd(lane);
        let early = EarlyCheck {
            request: replicas::check_request(attempt, eras),
            from_mode: first_mode(crowd, eras.acknowledgements.is_waiting(lane)),
        };
        let call = || connection.call_with_check(script, request, mode, early);
        let called = eras.acknowledgements.share_check_of(lane, connection.id(), call);
        self.sent = called.check;
        called.reply
    }

    /// Takes the check of the last [`call`](Self::call), so that it can stand for no later write.
    pub(super) fn take_check(&mut self) -> Option<Arc<ReplicaCheck>> {
        self.sent.take()
    }

    /// Lets the next first try expect the verdict of this one.
    pub(super) fn on_verdict(&self, attempt: &impl RequestAttempt, verdict: Verdict) {
        if let Some(eras) = acknowledging_eras(attempt)
            && attempt.request().prospect() == Prospect::FirstTry
            && !self.was_handed
        {
            eras.recent_checks.set_busy(verdict != Verdict::Granted);
        }
    }

    fn facts(
        &self,
        attempt: &impl RequestAttempt,
        connection: &impl Connection,
        eras: &EraTracker,
    ) -> Facts {
        let recent = &eras.recent_checks;
        let era = preflight::era(attempt, connection.id());
        Facts {
            prospect: attempt.request().prospect(),
            // The handshake of a cluster node does not ask, so there the first check tells.
            has_replication_id: connection.facts().replication.history().is_some()
                || recent.has_named_id(attempt.lane(), connection.id()),
            is_slot_moving: attempt.takes_in_moving_slot(),
            lacks_replicas: recent.lacks_replicas(),
            is_paused: era.is_some_and(|era| attempt.sent() < era.paused_until),
            was_handed: self.was_handed,
            was_busy: recent.was_busy(),
        }
    }
}

/// The server's failover state, if the mutex has `acknowledged_by`.
fn acknowledging_eras(attempt: &impl RequestAttempt) -> Option<&EraTracker> {
    attempt.eras().filter(|eras| eras.protection.replicas > 0)
}

/// What the first four rows of the table ask.
#[derive(Clone, Copy, Debug)]
struct Facts {
    prospect: Prospect,
    has_replication_id: bool,
    is_slot_moving: bool,
    lacks_replicas: bool,
    is_paused: bool,
    was_handed: bool,
    /// Whether the last first try at this server was not granted.
    was_busy: bool,
}

impl Facts {
    fn expects_check(self) -> bool {
        let is_safe = self.has_replication_id && !self.is_slot_moving;
        let may_block = self.lacks_replicas || self.is_paused;
        let is_needed = match self.prospect {
            Prospect::Likely => true,
            Prospect::FirstTry => self.was_handed || !self.was_busy,
            Prospect::Poll => self.was_handed,
            Prospect::Unlikely => false,
        };
        is_safe && !may_block && is_needed
    }
}

/// The last three rows of the table. WAITs run one after the other, so a crowd has to share them.
fn first_mode(crowd: usize, is_waiting: bool) -> WriteMode {
    match crowd {
        0 => WriteMode::Alone,
        1..=MAX_SMALL_CROWD if !is_waiting => WriteMode::Collected,
        _ => WriteMode::Corked,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Prospect::{FirstTry, Likely, Poll, Unlikely};

    fn healthy(prospect: Prospect) -> Facts {
        Facts {
            prospect,
            has_replication_id: true,
            is_slot_moving: false,
            lacks_replicas: false,
            is_paused: false,
            was_handed: false,
            was_busy: false,
        }
    }

    #[test]
    fn check_is_expected_only_where_it_is_safe_and_likely_to_be_needed() {
        let rows = [
            (healthy(Likely), true),
            (healthy(FirstTry), true),
            (healthy(Poll), false),
            (healthy(Unlikely), false),
            (Facts { has_replication_id: false, ..healthy(Likely) }, false),
            (Facts { is_slot_moving: true, ..healthy(FirstTry) }, false),
            (Facts { lacks_replicas: true, ..healthy(Likely) }, false),
            (Facts { is_paused: true, ..healthy(FirstTry) }, false),
            (Facts { was_busy: true, ..healthy(FirstTry) }, false),
            (Facts { was_busy: true, ..healthy(Likely) }, true),
            (Facts { was_handed: true, was_busy: true, ..healthy(FirstTry) }, true),
            (Facts { was_handed: true, was_busy: true, ..healthy(Poll) }, true),
            (Facts { was_handed: true, ..healthy(Unlikely) }, false),
            (Facts { was_handed: true, has_replication_id: false, ..healthy(Poll) }, false),
        ];
        for (facts, expected) in rows {
            assert_eq!(facts.expects_check(), expected, "{facts:?}");
        }
    }

    #[test]
    fn crowd_gets_a_check_only_in_a_write_that_it_shares() {
        for (crowd, is_waiting, expected) in [
            (0, false, WriteMode::Alone),
            (0, true, WriteMode::Alone),
            (MAX_SMALL_CROWD, false, WriteMode::Collected),
            (MAX_SMALL_CROWD, true, WriteMode::Corked),
            (MAX_SMALL_CROWD + 1, false, WriteMode::Corked),
        ] {
            assert_eq!(first_mode(crowd, is_waiting), expected, "{crowd} {is_waiting}");
        }
    }
}
