//! Remembers that a server does not answer, for callers that can do without it.

use crate::Instant;
use crate::engine::sync::lock;
use crate::protocol::Fault;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Without a probe for this long, the server may be back unnoticed, so the next caller asks it.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

/// The outage of one server, from a request without a reply to the next reply.
#[derive(Default)]
pub(crate) struct Outage {
    /// Separate from `last`, because every reply clears it.
    is_ongoing: AtomicBool,
    /// The fault, and when the server was last asked.
    last: Mutex<Option<(Fault, Instant)>>,
}

impl Outage {
    pub(crate) fn begin(&self, fault: Fault, now: Instant) {
        *lock(&self.last) = Some((fault, now));
        self.is_ongoing.store(true, Ordering::Relaxed);
    }

    pub(crate) fn end(&self) {
        self.is_ongoing.store(false, Ordering::Relaxed);
    }

    /// The fault of an ongoing outage, and whether the caller is to send a probe.
    pub(crate) fn check(&self, now: Instant) -> Option<(Fault, bool)> {
        let mut last = self.is_ongoing.load(Ordering::Relaxed).then(|| lock(&self.last))?;
        let (fault, asked_at) = last.as_mut().filter(|(_, at)| now < *at + FORGOTTEN_AFTER)?;
        let needs_probe = now >= *asked_at + PROBE_INTERVAL;
        if needs_probe {
            *asked_at = now;
        }
        Some((fault.clone(), needs_probe))
    }
}
