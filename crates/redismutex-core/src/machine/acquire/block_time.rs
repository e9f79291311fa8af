//! The clock of a [`Wait`]: when an acquisition times out, and which pauses do not count.

use super::schedule::AFTER_EXPIRY;
use crate::protocol::Fault;
use crate::wait::SHORTEST_YOUTH;
use crate::{AtYoungServer, InPause, Instant, SERVER_BACKOFF, Wait};
use std::time::Duration;

/// Two replies name the end of one pause with less than this difference.
const SAME_END: Duration = Duration::from_millis(100);
/// The waits at one young server end within this time, because its uptime is in whole seconds.
const SAME_START: Duration = Duration::from_secs(1);
/// A server that keeps restarting must not keep a call.
const MOST_STARTS: u8 = 2;
/// Nor must one that keeps failing over.
const MOST_FURTHER_PAUSES: u8 = 2;

/// The time for which a call waits for a busy lock. It begins anew after a pause that does not
/// count, because all calls that the pause has held up may want the same lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockTime {
    pub(crate) started: Instant,
    /// What is left at `resumes_at`.
    pub(super) wait: Wait,
    /// The end of the last pause that does not count, or else `started`.
    resumes_at: Instant,
    /// Set while the call is at a young server that it will leave.
    leaves_at: Option<Instant>,
    /// A call carries these from one block time to the next.
    pub(crate) met: PausesMet,
}

/// The pauses that a call has met, which limit how much of the next one it leaves out.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PausesMet {
    /// When the call first met a pause for lost grants.
    first_paused: Option<Instant>,
    /// The end of the wait at the last young server, as the call first heard it.
    young_until: Instant,
    /// How many young servers the call has met.
    starts: u8,
    /// Whether the wait at a young server counts. Its last seconds then do too.
    counts_youth: bool,
    /// How many further pauses [`InPause::FreeWithin`] has left out, and when the last one ends.
    further_pauses: u8,
    further_until: Instant,
}

impl BlockTime {
    pub(crate) fn new(started: Instant, wait: Wait) -> Self {
        Self { started, wait, resumes_at: started, leaves_at: None, met: PausesMet::default() }
    }

    /// From when the block time counts.
    pub(crate) fn resumes_at(&self) -> Instant {
        self.resumes_at
    }

    /// When the call times out.
    pub(crate) fn end(&self) -> Instant {
        self.leaves_at.unwrap_or(self.resumes_at + self.wait.block_time)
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
        // The leader of a single flight may have sent its request before this call began.
        self.resumes_at = self.resumes_at.min(now).max(self.started);
        self.leaves_at = None;
    }

    /// Takes the `pause` that a request has met. The wait at a young server counts only if
    /// [`Wait::counts_youth`] says so, and another pause only after the `allowance`.
    pub(crate) fn on_pause(&mut self, now: Instant, pause: &Fault, allowance: Duration) {
        let Some(left) = pause.pause_left() else { return };
        let until = now + left + AFTER_EXPIRY;
        if self.wait.pause == InPause::Free {
            self.stop_until(now, until);
            return;
        }
        let leaves_at = self.leaves_at;
        self.resume(now);
        if pause.is_young_wait() {
            self.met.counts_youth |= self.wait.counts_youth(pause);
            if self.met.counts_youth {
                return;
            }
            if until > self.met.young_until + SAME_START {
                self.met.young_until = until;
                self.met.starts = self.met.starts.saturating_add(1);
            }
            if self.met.starts <= MOST_STARTS {
                self.resumes_at = until;
            }
            if let AtYoungServer::LeavesWithin(limit) = self.wait.young {
                // By then a short wait is over, and an uptime that stands still has been noticed.
                let latest = (now + SHORTEST_YOUTH + SAME_START).min(self.started + limit);
                self.leaves_at = leaves_at.or(Some(latest));
            }
        } else if !allowance.is_zero() {
            let latest = *self.met.first_paused.get_or_insert(now) + allowance;
            if now >= latest.max(self.met.further_until) && self.outlasts_further_pause(until) {
                self.met.further_pauses += 1;
                self.met.further_until = until;
            }
            let latest = latest.max(self.met.further_until);
            self.resumes_at = self.resumes_at.max(until.min(latest));
        }
    }

    fn outlasts_further_pause(&self, until: Instant) -> bool {
        let InPause::FreeWithin(limit) = self.wait.pause else { return false };
        self.met.further_pauses < MOST_FURTHER_PAUSES && until < self.started + limit
    }

    /// Charges the time until `now`, and lets the rest count from `until`.
    fn stop_until(&mut self, now: Instant, until: Instant) {
        self.wait = self.wait.after(self.resumes_at.until(now));
        self.resumes_at = until;
    }

    /// Takes a `fault` after the block time. Returns when to ask again, if the call still waits for
    /// its server.
    pub(crate) fn awaits_server(&mut self, now: Instant, fault: &Fault) -> Option<Instant> {
        if !self.wait.after(self.resumes_at.until(now)).awaits_server(fault) {
            return None;
        }
        self.stop_until(now, now);
        Some(now + SERVER_BACKOFF)
    }
}
