//! What an acquisition adds when it waits for a single flight.

use crate::Instant;
use std::time::Duration;

/// The server is told of a caller that is this much newer than the last.
const NEWER_CALLER_GAP: Duration = Duration::from_millis(50);

/// A waiter that stands for all callers of a single flight in its process. The server hands a
/// failed computation to the waiter with the newest caller, so it needs that caller's age.
#[derive(Debug)]
pub(super) struct FlightWaiter {
    /// When the newest caller began.
    newest_caller: Instant,
    /// Whether the server knows that. Each report makes it look newer by the request's delay.
    pub(super) has_reported_caller: bool,
}

impl FlightWaiter {
    pub(super) fn new(now: Instant) -> Self {
        Self { newest_caller: now, has_reported_caller: false }
    }

    /// Adds a caller that began at `started`. Returns whether the server should hear of it.
    pub(super) fn add_caller(&mut self, started: Instant) -> bool {
        let is_newer = started >= self.newest_caller + NEWER_CALLER_GAP;
        if is_newer {
            self.newest_caller = started;
            self.has_reported_caller = false;
        }
        is_newer
    }

    /// The age of the newest caller, unless the server knows it.
    pub(super) fn unreported_age(&self, now: Instant) -> Option<Duration> {
        (!self.has_reported_caller).then(|| self.newest_caller.until(now))
    }
}
