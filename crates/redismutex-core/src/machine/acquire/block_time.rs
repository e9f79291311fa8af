//! How long an acquisition may wait, and which pauses do not count against that.

use super::schedule::AFTER_EXPIRY;
use crate::Instant;
use crate::protocol::Fault;
use std::time::Duration;

/// Two replies name the end of one pause with less than this difference.
const SAME_END: Duration = Duration::from_millis(100);
/// The waits at one young server end within this time, because its uptime is in whole seconds.
const SAME_START: Duration = Duration::from_secs(1);
/// A server that keeps restarting must not keep a call.
const MOST_STARTS: u8 = 2;

/// The time for which a call waits for a busy lock. It begins anew after a pause that does not
/// count, because all calls that the pause has held up may want the same lock.
#[derive(Debug)]
pub(crate) struct BlockTime {
    started: Instant,
    length: Duration,
    /// The end of the last pause that does not count, or else `started`.
    resumes_at: Instant,
    /// When the call first met a pause for lost grants.
    first_paused: Option<Instant>,
    /// The end of the wait at the last young server, as the call first heard it.
    young_until: Instant,
    /// How many young servers the call has met.
    starts: u8,
}

impl BlockTime {
    pub(crate) fn new(started: Instant, length: Duration) -> Self {
        Self {
            started,
            length,
            resumes_at: started,
            first_paused: None,
            young_until: Instant(0),
            starts: 0,
        }
    }

    /// Whether the call waits for a busy lock at all. A try does not.
    pub(super) fn waits(&self) -> bool {
        !self.length.is_zero()
    }

    /// From when the block time counts.
    pub(crate) fn resumes_at(&self) -> Instant {
        self.resumes_at
    }

    /// When the call times out.
    pub(crate) fn end(&self) -> Instant {
        self.resumes_at + self.length
    }

    /// Whether the call lasts noticeably longer than until `instant`.
    pub(super) fn outlasts(&self, instant: Instant) -> bool {
        self.end() > instant + SAME_END
    }

    /// The time from the start of the call until `instant`.
    pub(super) fn until(&self, instant: Instant) -> Duration {
        self.started.until(instant)
    }

    /// Takes a reply that shows no pause, which may have ended early.
    pub(crate) fn resume(&mut self, now: Instant) {
        self.resumes_at = self.resumes_at.min(now);
    }

    /// Takes the `pause` that a request has met. The wait at a young server never counts. Another
    /// pause counts only after the `allowance`.
    pub(crate) fn on_pause(&mut self, now: Instant, pause: &Fault, allowance: Duration) {
        let Some(left) = pause.pause_left() else { return };
        let until = now + left + AFTER_EXPIRY;
        self.resume(now);
        if pause.is_young_wait() {
            if until > self.young_until + SAME_START {
                self.young_until = until;
                self.starts = self.starts.saturating_add(1);
            }
            if self.starts <= MOST_STARTS {
                self.resumes_at = until;
            }
        } else if !allowance.is_zero() {
            let latest = *self.first_paused.get_or_insert(now) + allowance;
            self.resumes_at = self.resumes_at.max(until.min(latest));
        }
    }
}
