//! Restores a holder's lock, instead of its renewal or before its release.

use super::FailoverChecks;
use crate::Instant;
use crate::engine::connection::Connection;
use crate::engine::failover_checks::attempt::RequestAttempt;
use crate::engine::failover_checks::phase::{NextStep, Preflight};
use crate::machine::exchange::{AfterRestore, after_restore};
use crate::protocol::failover::{self, Grant, Vote};
use crate::protocol::{Effect, Fault, Value, era_of};

impl FailoverChecks {
    /// Sends `restore.lua` if the request belongs to a valid holder and needs a restore.
    pub(super) fn restore(
        &mut self,
        attempt: &impl RequestAttempt,
        connection: &impl Connection,
        history: &str,
        in_full: bool,
    ) -> Option<Preflight> {
        let request = attempt.request();
        let now = attempt.sent();
        let lease = &self.holder.as_ref().filter(|holder| holder.is_valid(now))?.lease;
        let keys = &lease.keys;
        let token = &lease.token;
        let label = &lease.label;
        let is_bare = request.is_confirmation();
        let grant = Grant { keys, token, label, fence: lease.fence?, is_bare };
        let record = era_of(attempt.eras()?.slot(keys));
        // Restore at least the rest of the lease, even if the request asks for less.
        let left = lease.length_to_restore(now);
        let alone = if attempt.grants_at_once() { Vote::Unchecked } else { Vote::Sole };
        let vote = self.voter.map_or(alone, |it| lease.missing_votes.of(it, lease.deadline()));
        let restore = |expiry| {
            let command = failover::restore(&record, grant, expiry, history, vote, in_full);
            connection.send(&[command]).pop()
        };
        let expiry = request.lease().map(|(_, expiry)| expiry);
        match request.effect() {
            Effect::Lengthens => restore(expiry?.max(left)).map(Preflight::RestoreInstead),
            Effect::Replaces if self.is_missing => restore(expiry?).map(Preflight::RestoreInstead),
            // Restore first, or the release could not hand the lock on during the failover pause.
            Effect::Releases if !self.is_missing => {
                let reply = restore(left)?;
                self.is_missing = true;
                Some(Preflight::RestoreFirst(reply))
            }
            Effect::Takes
            | Effect::Replaces
            | Effect::Releases
            | Effect::Records
            | Effect::Reads => None,
        }
    }

    pub(super) fn on_restore_reply(
        &mut self,
        attempt: &impl RequestAttempt,
        reply: Result<Value, Fault>,
        read: Instant,
    ) -> NextStep {
        // A restore has the same replies as the release that it precedes.
        let verdict = reply.map(|value| attempt.request().verdict(&value));
        match after_restore(verdict, attempt.tries()) {
            AfterRestore::Release => NextStep::Passed,
            AfterRestore::Resend(reason) => NextStep::Resend(reason),
            AfterRestore::HandleAsReply(fault) => {
                self.is_missing = false;
                NextStep::Reply(Err(fault), read)
            }
            AfterRestore::Fail(fault) => NextStep::Fail(attempt.leave_if_replica(fault)),
        }
    }
}
