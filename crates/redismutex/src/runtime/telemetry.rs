//! Reports events through `tracing` and metrics through `metrics`, each behind its feature.
//!
//! A subscriber is user code: it may be slow or panic. Events of a call are reported on the
//! caller's thread. Events of the timer and the watchdog are reported by a thread of their own,
//! which ends when none is left.

mod under_way;

use redismutex_core::engine::Event;
pub(crate) use under_way::{Holding, Waiting};

/// Tells of something that happened in a call, or in the background.
pub(crate) fn report(event: Event) {
    #[cfg(any(feature = "tracing", feature = "metrics"))]
    if is_timekeeper() {
        outside::post(event);
    } else {
        outside::tell(&event);
    }
    #[cfg(not(any(feature = "tracing", feature = "metrics")))]
    drop(event);
}

/// Tells of something that the timer found out.
pub(crate) fn report_from_timer(event: Event) {
    #[cfg(any(feature = "tracing", feature = "metrics"))]
    outside::post(event);
    #[cfg(not(any(feature = "tracing", feature = "metrics")))]
    drop(event);
}

/// Whether this thread serves all mutexes of the process.
#[cfg(any(feature = "tracing", feature = "metrics"))]
fn is_timekeeper() -> bool {
    matches!(std::thread::current().name(), Some("redismutex-io" | "redismutex-timer"))
}

#[cfg(any(feature = "tracing", feature = "metrics"))]
mod outside {
    use crate::sys::process::Origin;
    use redismutex_core::engine::{Event, EventKind, lock};
    use std::collections::VecDeque;
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::sync::Mutex;

    /// A subscriber that is slower than this many events loses the oldest.
    const MAX_QUEUED_EVENTS: usize = 10_000;

    struct Posted {
        events: VecDeque<Event>,
        /// The process in which a thread tells them.
        told_in: Option<Origin>,
    }

    static POSTED: Mutex<Posted> = Mutex::new(Posted { events: VecDeque::new(), told_in: None });

    /// Tells it soon, in another thread.
    pub(super) fn post(event: Event) {
        let mut posted = lock(&POSTED);
        if posted.told_in.is_some_and(|process| !process.is_here()) {
            // A forked child has neither its parent's thread nor its news.
            *posted = Posted { events: VecDeque::new(), told_in: None };
        }
        if posted.events.len() == MAX_QUEUED_EVENTS {
            posted.events.pop_front();
        }
        posted.events.push_back(event);
        if posted.told_in.is_none() {
            let thread = std::thread::Builder::new().name("redismutex-events".into());
            posted.told_in = thread.spawn(tell_all).ok().map(|_| Origin::here());
        }
    }

    fn tell_all() {
        loop {
            let mut posted = lock(&POSTED);
            let Some(event) = posted.events.pop_front() else {
                posted.told_in = None;
                return;
            };
            drop(posted);
            tell(&event);
        }
    }

    /// Calls user code; `None` if it panics.
    pub(super) fn unharmed<T>(call: impl FnOnce() -> T) -> Option<T> {
        catch_unwind(AssertUnwindSafe(call)).ok()
    }

    /// Tells it now.
    pub(super) fn tell(event: &Event) {
        #[cfg(feature = "tracing")]
        unharmed(|| trace(event));
        #[cfg(feature = "metrics")]
        unharmed(|| count(event));
    }

    #[cfg(feature = "tracing")]
    fn trace(event: &Event) {
        const TARGET: &str = "redismutex";
        macro_rules! tell {
            ($level:ident, $text:literal $(, $name:ident = $value:expr)*) => {
                tracing::$level!(target: TARGET, key = ?event.key, label = ?event.label $(, $name = $value)*, $text)
            };
        }
        match &event.what {
            EventKind::Acquired { waited, requests, fence } => {
                let (waited_ms, fence) = (waited.as_millis() as u64, fence.map(u64::from));
                tell!(debug, "acquired", waited_ms = waited_ms, requests = requests, fence = fence);
            }
            EventKind::Busy { waited } => {
                tell!(debug, "busy", waited_ms = waited.as_millis() as u64);
            }
            EventKind::Settling { left } => {
                let why = redismutex_core::protocol::settling::fault(*left).message;
                tell!(warn, "waiting for the server", why = why.as_str());
            }
            EventKind::WaitTroubled(fault) => {
                tell!(warn, "waiting without an answer", fault = fault.message.as_str());
            }
            EventKind::Unavailable(fault) => {
                tell!(warn, "not acquired", fault = fault.message.as_str())
            }
            EventKind::Released => tell!(debug, "released"),
            EventKind::NotReleased(fault) => {
                tell!(
                    warn,
                    "release failed: the background retries",
                    fault = fault.message.as_str()
                );
            }
            EventKind::ReleasedLate => tell!(debug, "released by the background"),
            EventKind::Renewed => tell!(trace, "renewed"),
            EventKind::RenewalFailed { fault, left } => {
                let left_ms = left.as_millis() as u64;
                tell!(warn, "a renewal failed", fault = fault.message.as_str(), left_ms = left_ms);
            }
            EventKind::Lost { reason, fence } => {
                tell!(
                    error,
                    "lost while it was held",
                    reason = format!("{reason:?}").as_str(),
                    fence = fence.map(u64::from)
                );
            }
            EventKind::Degraded(fault) => {
                tell!(warn, "the server refuses some commands", fault = fault.message.as_str());
            }
            _ => {}
        }
    }

    #[cfg(feature = "metrics")]
    fn count(Event { what, label, .. }: &Event) {
        let name = match what {
            EventKind::Acquired { .. } => "redismutex_acquired_total",
            EventKind::Busy { .. } => "redismutex_busy_total",
            EventKind::Settling { .. } => "redismutex_settling_total",
            EventKind::WaitTroubled(_) => "redismutex_wait_troubled_total",
            EventKind::Unavailable(_) => "redismutex_unavailable_total",
            EventKind::Released => "redismutex_released_total",
            EventKind::NotReleased(_) => "redismutex_release_failed_total",
            EventKind::ReleasedLate => "redismutex_released_late_total",
            EventKind::Renewed => "redismutex_renewed_total",
            EventKind::RenewalFailed { .. } => "redismutex_renewal_failed_total",
            EventKind::Lost { .. } => "redismutex_lost_total",
            _ => return,
        };
        metrics::counter!(name, "label" => series_label(label)).increment(1);
    }

    /// `label` if it is among the first of the process, else `others`: a recorder keeps every
    /// series for good.
    #[cfg(feature = "metrics")]
    pub(super) fn series_label(label: &std::sync::Arc<str>) -> std::sync::Arc<str> {
        use std::sync::{Arc, OnceLock};
        const MAX_LABELS: usize = 256;
        static LABELS: [OnceLock<Arc<str>>; MAX_LABELS] = [const { OnceLock::new() }; MAX_LABELS];
        let mut known = LABELS.iter().map(|slot| slot.get_or_init(|| label.clone()));
        known.find(|known| *known == label).map_or_else(|| "others".into(), Arc::clone)
    }

    #[cfg(all(test, feature = "metrics"))]
    #[test]
    fn labels_are_bounded() {
        let of = |number: u32| series_label(&number.to_string().into());
        let labels: std::collections::BTreeSet<_> = (0..1000).map(of).collect();
        assert!(labels.len() <= 257 && labels.contains("others") && &*of(0) == "0");
    }
}
