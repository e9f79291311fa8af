//! Whether a connection is open, and when it last had a reply.

use crate::sys::clock;
use redismutex_core::Instant;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The `ReconnectLimiter` reads this under its mutex. It must not become the last owner of a whole
/// connection there, whose drop can reach the user's credentials.
pub(crate) struct Activity {
    is_closed: AtomicBool,
    /// The `Instant` of the last reply or, before the first one, of the connection's creation.
    last_reply: AtomicU64,
}

impl Activity {
    pub(super) fn new() -> Self {
        Self { is_closed: AtomicBool::new(false), last_reply: AtomicU64::new(clock::now().0) }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Returns whether the connection was open until now.
    pub(super) fn close(&self) -> bool {
        !self.is_closed.swap(true, Ordering::AcqRel)
    }

    pub(crate) fn last_reply(&self) -> Instant {
        Instant(self.last_reply.load(Ordering::Acquire))
    }

    pub(super) fn on_reply(&self, now: Instant) {
        self.last_reply.store(now.0, Ordering::Release);
    }
}
