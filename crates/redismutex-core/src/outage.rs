//! When work may go on without its lock: `on_unavailable="run"`, and single flight's `"compute"`.
//!
//! Such work can run beside a holder, so it needs a real outage. Three rules decide that:
//!
//! 1. **A server is silent only when a second has passed without any answer from it**, however many
//!    calls were waiting. A step of a handshake is an answer, and the client's own wait for its
//!    turn to connect is no silence. The request of a cancelled call still counts, but by elapsed
//!    time ([`Outage::on_cancelled`]).
//! 2. **An answer outranks a guess.** A refusal to queue does not overrule "busy"
//!    ([`may_refuse_only_the_queue`]). A wrong login or setting is an error, also while another
//!    server is down, but one voter does not decide that for a quorum (`is_wrong_for_quorum`).
//!    `"compute"` only repeats work, so it goes on after any such fault that may pass.
//! 3. **A call skips a server only if that has failed within the last 3 s** ([`Outage::check`]).
//!    The call then has it probed, and an unanswered probe counts as failing. So an idle process
//!    needs no probe, and a busy one never waits. Nor does a vote wait for such a server alone.
//!    A request that is still unanswered counts for 5 s after the last cancelled call.

use crate::protocol::{Fault, FaultKind};
use crate::{ConnectionId, Instant};
use std::time::Duration;

/// The second of rule 1.
pub(crate) const SILENCE: Duration = Duration::from_secs(1);
/// The 3 s of rule 3.
const FAILURE_COUNTS_FOR: Duration = Duration::from_secs(3);
/// The 5 s of rule 3. A call with a deadline below [`SILENCE`] never finds an outage by itself, and
/// relies on an earlier one. The limit is for a silent address whose successor is healthy.
const UNANSWERED_COUNTS_FOR: Duration = Duration::from_secs(5);
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Whether a server that has refused a waiter with `fault` may still say that the lock is busy. A
/// full one refuses the entry in the queue with the same error as a grant.
pub(crate) fn may_refuse_only_the_queue(fault: &Fault) -> bool {
    fault.kind == FaultKind::Refusing && fault.pause_left().is_none() && !fault.is_wrong_setting()
}

/// The way on which callers' requests reach a server: a connection, or an attempt to open one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    /// `None` during the attempt.
    pub(crate) connection: Option<ConnectionId>,
    /// When the server last answered anything on it.
    pub(crate) last_answer: Option<Instant>,
}

impl Link {
    fn has_answered_since(self, time: Instant) -> bool {
        self.last_answer.is_some_and(|answer| answer > time)
    }
}

/// What a client knows of the outage of one server.
#[derive(Clone, Debug, Default)]
pub(crate) enum Outage {
    #[default]
    None,
    /// Calls were cancelled while they waited, and nothing has been answered `since`.
    Unanswered {
        since: Instant,
        last_cancelled: Instant,
    },
    Failed(Failure),
}

#[derive(Clone, Debug)]
pub(crate) struct Failure {
    fault: Fault,
    at: Instant,
    /// When calls ask the server again. Each probe puts that off.
    counts_until: Instant,
    /// The connection that was silent, if the server may still answer on it.
    silent: Option<ConnectionId>,
    /// The last probe, which would have ended the outage if it had succeeded.
    probed: Option<Instant>,
}

impl Failure {
    fn new(fault: Fault, link: Option<Link>, at: Instant, counts_for: Duration) -> Self {
        let silent = link.and_then(|link| link.connection);
        Self { fault, at, counts_until: at + counts_for, silent, probed: None }
    }
}

/// The verdict of rule 3 on a call that skips its server.
pub(crate) struct Skip {
    pub(crate) fault: Fault,
    pub(crate) needs_probe: bool,
}

impl Outage {
    /// Takes a call that has failed. In this and the other methods, `link` is the current one.
    pub(crate) fn on_failed(&mut self, fault: Fault, link: Option<Link>, now: Instant) {
        *self = Self::Failed(Failure::new(fault, link, now, FAILURE_COUNTS_FOR));
    }

    /// Takes a call that has failed on a quorum. Its `fault` does not say which voters are to
    /// blame, so the answers of this one since `asked_at` decide.
    pub(crate) fn on_quorum_failed(
        &mut self,
        fault: Fault,
        asked_at: Instant,
        link: Option<Link>,
        now: Instant,
    ) {
        match link {
            // A refusal on an open connection costs no wait, and the next lock may be busy.
            Some(link) if link.connection.is_some() && link.has_answered_since(asked_at) => {}
            // The other voters have decided before this one had its second.
            Some(_) if now < asked_at + SILENCE => self.on_cancelled(asked_at, link, now),
            _ => self.on_failed(fault, link, now),
        }
    }

    /// Takes a call that was cancelled while it waited for its request of `asked_at`.
    pub(crate) fn on_cancelled(&mut self, asked_at: Instant, link: Option<Link>, now: Instant) {
        self.update(link, now);
        // Without a link, the call has only waited for its turn to connect.
        if link.is_none_or(|link| link.has_answered_since(asked_at)) {
            return;
        }
        let since = match *self {
            Self::None => asked_at,
            Self::Unanswered { since, .. } => since.min(asked_at),
            Self::Failed(_) => return,
        };
        *self = Self::Unanswered { since, last_cancelled: now };
    }

    /// Takes a `link` that the client gives up because it is silent. Its silence is judged now,
    /// because the host of a frozen server accepts the next connection, which counts as an answer.
    pub(crate) fn on_link_timed_out(&mut self, link: Link, now: Instant) {
        self.update(Some(link), now);
    }

    pub(crate) fn has_failed(&self) -> bool {
        matches!(self, Self::Failed(_))
    }

    /// Whether a call skips the server.
    pub(crate) fn check(&mut self, link: Option<Link>, now: Instant) -> Option<Skip> {
        self.update(link, now);
        let Self::Failed(failure) = self else { return None };
        let needs_probe = failure.probed.unwrap_or(failure.at) + PROBE_INTERVAL <= now;
        if needs_probe {
            failure.probed = Some(now);
            failure.counts_until = failure.counts_until.max(now + FAILURE_COUNTS_FOR);
        }
        Some(Skip { fault: failure.fault.clone(), needs_probe })
    }

    /// Applies the answers on `link`, and the passing of time.
    fn update(&mut self, link: Option<Link>, now: Instant) {
        if let Self::Unanswered { since, last_cancelled } = *self {
            if link.is_none_or(|link| link.has_answered_since(since)) {
                *self = Self::None;
            } else if since + SILENCE <= now {
                let fault = Fault::unknown("no reply from the server before the callers gave up");
                *self =
                    Self::Failed(Failure::new(fault, link, last_cancelled, UNANSWERED_COUNTS_FOR));
            }
        }
        if let Self::Failed(failure) = self {
            // A new connection proves less: a proxy may answer its handshake by itself.
            let has_late_reply = link.is_some_and(|link| {
                link.connection.is_some()
                    && link.connection == failure.silent
                    && link.has_answered_since(failure.at)
            });
            if has_late_reply || failure.counts_until <= now {
                *self = Self::None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(0) + Duration::from_millis(ms)
    }

    fn link(id: u64, answered_ms: u64) -> Option<Link> {
        Some(Link { connection: Some(ConnectionId(id)), last_answer: Some(at(answered_ms)) })
    }

    fn after_cancelled_calls(count: usize) -> Outage {
        let mut outage = Outage::None;
        (0..count).for_each(|_| outage.on_cancelled(at(1000), link(1, 0), at(1100)));
        outage
    }

    #[test]
    fn cancelled_calls_count_by_elapsed_time_until_an_answer() {
        for count in [1, 30] {
            let skips = |link, ms| after_cancelled_calls(count).check(link, at(ms)).is_some();
            assert!(!skips(link(1, 0), 1999));
            assert!(skips(link(1, 0), 2000));
            assert!(!skips(link(1, 1300), 2500));
            assert!(!skips(None, 2500), "the request has gone with its connection");
            assert!(skips(link(1, 0), 6099));
            assert!(!skips(link(1, 0), 6100), "no call was cancelled for 5 s");
        }
    }

    #[test]
    fn silence_of_a_second_outlasts_its_connection() {
        for (closed_ms, skips) in [(1999, false), (2000, true)] {
            let mut outage = after_cancelled_calls(1);
            outage.on_link_timed_out(link(1, 0).unwrap(), at(closed_ms));
            let accepted = Link { connection: None, last_answer: Some(at(2100)) };
            assert_eq!(outage.check(Some(accepted), at(5000)).is_some(), skips);
        }
    }

    #[test]
    fn failure_counts_for_three_seconds_and_so_does_each_probe() {
        let mut outage = Outage::None;
        outage.on_failed(Fault::not_sent("refused"), None, at(0));
        let needs_probe = [100, 500, 600, 3400, 6400].map(|ms| {
            let skip = outage.check(None, at(ms));
            skip.map(|skip| skip.needs_probe)
        });
        assert_eq!(needs_probe, [Some(false), Some(true), Some(false), Some(true), None]);
    }

    #[test]
    fn late_reply_ends_the_outage_and_a_new_connection_does_not() {
        for (id, skips) in [(1, false), (2, true)] {
            let mut outage = Outage::None;
            outage.on_failed(Fault::unknown("no reply"), link(1, 0), at(1000));
            assert_eq!(outage.check(link(id, 1200), at(1300)).is_some(), skips);
        }
    }

    #[test]
    fn failure_of_a_quorum_counts_only_for_a_voter_that_is_silent_or_down() {
        let skips = |link, failed_ms, checked_ms| {
            let mut outage = Outage::None;
            outage.on_quorum_failed(Fault::unknown("too few"), at(1000), link, at(failed_ms));
            outage.check(link, at(checked_ms)).is_some()
        };
        assert!(!skips(link(1, 1010), 1020, 1030), "it has refused");
        assert!(!skips(link(1, 1010), 2000, 2010), "it has answered, and another has not");
        assert!(!skips(link(1, 0), 1020, 1030), "it may be slower than the others");
        assert!(skips(link(1, 0), 1020, 2000));
        assert!(skips(link(1, 0), 2000, 2010));
        assert!(skips(None, 1020, 1030));
    }
}
