//! How long an acquisition may wait, and the time that a short pause adds to that.

use crate::Instant;
use std::time::Duration;

/// The calls that a restart has held up may all want the same lock. So each gets this much of its
/// block time for after the short pause, even if the outage has used it up.
const KEPT_FOR_AFTER_PAUSE: Duration = Duration::from_secs(1);
/// Two replies name the end of one pause with less than this difference.
const SAME_END: Duration = Duration::from_millis(100);
/// A new client may wait for holders to return, and then for the short pause that those begin.
const MOST_PAUSES: u8 = 2;

/// The time for which a call waits for a busy lock.
#[derive(Debug)]
pub(super) struct BlockTime {
    started: Instant,
    /// The end that the caller has asked for.
    asked_end: Instant,
    /// The part of the call that a short pause takes, which does not count as block time.
    paused_for: Duration,
    /// The later end that a short pause has given the call.
    overtime_end: Instant,
    /// How many short pauses have done so.
    pauses: u8,
}

/// What a short pause does to a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Overtime {
    /// The call lasts long enough as it is.
    NotNeeded,
    /// The call now lasts beyond the pause.
    Added,
    /// The call has waited out enough pauses. A server that keeps restarting must not keep it.
    Refused,
}

impl BlockTime {
    pub(super) fn new(started: Instant, length: Duration) -> Self {
        Self {
            started,
            asked_end: started + length,
            paused_for: Duration::ZERO,
            overtime_end: Instant(0),
            pauses: 0,
        }
    }

    /// Whether the call waits for a busy lock at all. A try does not.
    pub(super) fn waits(&self) -> bool {
        self.started < self.asked_end
    }

    /// When the call times out.
    pub(super) fn end(&self) -> Instant {
        (self.asked_end + self.paused_for).max(self.overtime_end)
    }

    /// Whether the call lasts noticeably longer than until `instant`.
    pub(super) fn outlasts(&self, instant: Instant) -> bool {
        self.end() > instant + SAME_END
    }

    /// The time from the start of the call until `instant`.
    pub(super) fn until(&self, instant: Instant) -> Duration {
        self.started.until(instant)
    }

    pub(super) fn set_paused_for(&mut self, paused_for: Duration) {
        if self.waits() {
            self.paused_for = paused_for;
        }
    }

    /// Makes the call last beyond a short pause that ends at `pause_end`.
    pub(super) fn outwait(&mut self, pause_end: Instant) -> Overtime {
        let needed_end = pause_end + self.until(self.asked_end).min(KEPT_FOR_AFTER_PAUSE);
        // A waiter may meet the same pause again, and then finds about the same end.
        let is_new_pause = needed_end > self.end() + SAME_END;
        if is_new_pause && self.pauses == MOST_PAUSES {
            return Overtime::Refused;
        }
        self.pauses += u8::from(is_new_pause);
        debug_assert!(self.pauses <= MOST_PAUSES);
        if needed_end <= self.end() {
            return Overtime::NotNeeded;
        }
        self.overtime_end = needed_end;
        Overtime::Added
    }
}
