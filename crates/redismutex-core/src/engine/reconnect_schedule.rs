//! When to leave a server that answers but is of no use, because its name may lead to a successor.

use crate::Instant;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const FIRST_RECONNECT_AFTER: Duration = Duration::from_secs(2);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(5);
const NOT_SCHEDULED: u64 = 0;

/// The next reconnection, as an [`Instant`]. It is atomic, because each grant cancels it.
#[derive(Default)]
pub(crate) struct ReconnectSchedule(AtomicU64);

impl ReconnectSchedule {
    /// Takes a useless answer, and returns whether it is time to reconnect.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        let next = |at| match at {
            NOT_SCHEDULED => Some((now + FIRST_RECONNECT_AFTER).0),
            _ if Instant(at) <= now => Some((now + RECONNECT_INTERVAL).0),
            _ => None,
        };
        let before = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, next);
        before.is_ok_and(|at| at != NOT_SCHEDULED)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.0.load(Ordering::Relaxed) != NOT_SCHEDULED
    }

    pub(crate) fn cancel(&self) {
        if self.is_running() {
            self.0.store(NOT_SCHEDULED, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconnects_are_spaced_and_begin_anew_after_a_success() {
        let schedule = ReconnectSchedule::default();
        let is_due = |second: &u64| schedule.is_due(Instant(0) + Duration::from_secs(*second));
        assert_eq!((0..13).filter(is_due).collect::<Vec<_>>(), [2, 7, 12]);
        schedule.cancel();
        assert_eq!((20..25).filter(is_due).collect::<Vec<_>>(), [22]);
    }
}
