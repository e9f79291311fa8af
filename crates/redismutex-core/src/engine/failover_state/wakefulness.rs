//! Until when a primary of a cluster cannot have hung for long enough to be replaced.
//!
//! A primary that wakes answers its clients before it hears from its peers. So it may grant a lock
//! that its successor has granted too.

use crate::Instant;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// A cluster needs longer to replace a primary, unless `cluster-node-timeout` is under 3 s.
const HARMLESS_SILENCE: Duration = Duration::from_secs(4);

/// What the replies of one node have shown. Each request reads this, so it has no mutex.
#[derive(Default)]
pub(crate) struct Wakefulness {
    trusted_until: AtomicU64,
    /// Whether the last check has shown a server that has, or has had, a replica.
    has_backlog: AtomicBool,
}

impl Wakefulness {
    /// Whether a reply that is read at `read` counts without a check.
    pub(crate) fn holds(&self, read: Instant) -> bool {
        read.0 < self.trusted_until.load(Ordering::Relaxed)
    }

    /// Takes any reply. One that follows a long silence proves nothing, however many more come.
    pub(crate) fn on_reply(&self, sent: Instant, read: Instant) {
        if self.holds(read) {
            self.on_confirmed(sent);
        }
    }

    /// Takes evidence that the server was the primary at some time after `sent`.
    pub(crate) fn on_confirmed(&self, sent: Instant) {
        self.trusted_until.fetch_max((sent + HARMLESS_SILENCE).0, Ordering::Relaxed);
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.has_backlog.load(Ordering::Relaxed)
    }

    pub(crate) fn set_has_backlog(&self, has_backlog: bool) {
        self.has_backlog.store(has_backlog, Ordering::Relaxed);
    }
}
