//! Remembers that a server does not answer, for callers that can do without it.

use crate::Instant;
use crate::engine::sync::lock;
use crate::protocol::Fault;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const LONGEST_SILENCE_MS: u64 = 1000;
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Without a probe for this long, the server may be back unnoticed, so the next caller asks it.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

/// The outage of one server, from a request without a reply to the next reply.
#[derive(Default)]
pub(crate) struct Outage {
    /// How long callers have waited in vain since the last reply. Separate from `last`, because
    /// every reply clears it.
    silence_ms: AtomicU64,
    /// The fault, and when the server was last asked.
    last: Mutex<Option<(Fault, Instant)>>,
}

impl Outage {
    pub(crate) fn begin(&self, fault: Fault, now: Instant) {
        *lock(&self.last) = Some((fault, now));
        self.silence_ms.store(LONGEST_SILENCE_MS, Ordering::Relaxed);
    }

    /// Records that a caller gave up on a request that it made at `asked_at`.
    pub(crate) fn unanswered(&self, asked_at: Instant, now: Instant) {
        let waited = asked_at.until(now).as_millis() as u64;
        if self.silence_ms.fetch_add(waited, Ordering::Relaxed) + waited >= LONGEST_SILENCE_MS {
            self.begin(Fault::unknown("no reply from the server before the callers gave up"), now);
        }
    }

    pub(crate) fn end(&self) {
        self.silence_ms.store(0, Ordering::Relaxed);
    }

    /// The fault of an ongoing outage, and whether the caller is to send a probe.
    pub(crate) fn check(&self, now: Instant) -> Option<(Fault, bool)> {
        let is_ongoing = self.silence_ms.load(Ordering::Relaxed) >= LONGEST_SILENCE_MS;
        let mut last = is_ongoing.then(|| lock(&self.last))?;
        let (fault, asked_at) = last.as_mut().filter(|(_, at)| now < *at + FORGOTTEN_AFTER)?;
        let needs_probe = now >= *asked_at + PROBE_INTERVAL;
        if needs_probe {
            *asked_at = now;
        }
        Some((fault.clone(), needs_probe))
    }
}
