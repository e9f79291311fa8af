//! Releases in the background what an operation left on the server.

use super::{Reply, Step, response};
use crate::Instant;
use crate::machine::{Doubt, PendingRelease};

/// Releases a lock and a queue entry, and retries until the server has neither.
#[derive(Debug)]
pub struct Cleanup {
    pending: PendingRelease,
    /// When `step` returned the request in flight.
    sent_at: Option<Instant>,
    /// When to send the next request; `None` when finished.
    send_at: Option<Instant>,
}

impl Cleanup {
    pub(crate) fn new(pending: PendingRelease) -> Self {
        Self { pending, sent_at: None, send_at: Some(Instant(0)) }
    }

    /// Whether an unanswered request may still take the lock, so that one release is not enough.
    pub fn is_in_doubt(&self) -> bool {
        self.pending.doubt != Doubt::None
    }

    /// Returns the next action.
    pub fn step(&mut self, now: Instant) -> Step<()> {
        match self.send_at {
            None => Step::Done(()),
            Some(at) if now < at => Step::Wait(now.until(at)),
            Some(_) => {
                self.sent_at = Some(now);
                Step::Ask(self.pending.request(now))
            }
        }
    }

    /// Handles the reply to the last request.
    pub fn answered(&mut self, now: Instant, reply: Reply) {
        if let Some(sent_at) = self.sent_at.take() {
            self.send_at = self.pending.on_response(now, &response(sent_at, now, reply));
        }
    }
}
