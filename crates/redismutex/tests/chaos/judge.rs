//! Checks a recorded history. The testkit finds overlapping holders, and this module measures the
//! waits, allowing for the times at which processes were stopped.

use crate::{EXPIRY, GRACE};
use redismutex_testkit::history::{Event, EventKind, Report, check};
use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

/// A process stood still, or without `pid` the whole machine.
pub(crate) struct Stop {
    pub(crate) pid: Option<u32>,
    pub(crate) from_ns: u64,
    pub(crate) until_ns: u64,
}

pub(crate) struct Verdict {
    pub(crate) report: Report,
    /// Without the time in which the process that waited was itself stopped.
    pub(crate) longest_wait: Duration,
    /// How many disturbances there were.
    disturbances: usize,
    /// Attempts that failed, in those that were killed too.
    failures: usize,
    /// Holders who were told that their lock is lost.
    losses: usize,
    /// What those that lived had to say about it.
    complaints: Vec<String>,
}

impl Verdict {
    pub(crate) fn of(
        events: &[Event],
        stops: &[Stop],
        disturbances: usize,
        complaints: Vec<String>,
    ) -> Self {
        let count = |kind| events.iter().filter(|event| event.kind == kind).count();
        Self {
            report: check(events),
            longest_wait: longest_wait(events, stops),
            disturbances,
            failures: count(EventKind::Failed),
            losses: count(EventKind::Lost),
            complaints,
        }
    }

    /// Panics with everything that is wrong; `busy` acquisitions at least show that there was
    /// something to go wrong.
    pub(crate) fn assert_sound(&self, busy: usize) {
        println!("{self}");
        assert!(self.report.is_sound(), "{self}");
        assert_eq!(self.report.unanswered, 0, "{self}");
        assert_eq!(self.failures, 0, "{self}");
        assert!(self.report.acquisitions >= busy, "{self}");
        assert!(self.disturbances > 0, "{self}");
        assert!(self.longest_wait <= EXPIRY + GRACE, "{self}");
    }

    /// Like [`assert_sound`](Self::assert_sound) where servers fail over, which takes as long as it
    /// takes.
    pub(crate) fn assert_survived(&self) {
        println!("{self}");
        let Report { overlaps, stale_fences, nonsense, unanswered, .. } = &self.report;
        assert!(overlaps.is_empty(), "{self}");
        assert!(stale_fences.is_empty() && nonsense.is_empty(), "{self}");
        assert_eq!((*unanswered, self.failures), (0, 0), "{self}");
        assert!(self.report.acquisitions > self.disturbances && self.disturbances > 0, "{self}");
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { report, longest_wait, disturbances, failures, losses, complaints } = self;
        write!(
            f,
            "{report}, {failures} failures, {losses} losses, {disturbances} disturbances, \
             longest wait but for own stops {longest_wait:?}"
        )?;
        complaints.iter().try_for_each(|complaint| write!(f, "\n  {complaint}"))
    }
}

fn longest_wait(events: &[Event], stops: &[Stop]) -> Duration {
    let mut events: Vec<&Event> = events.iter().collect();
    events.sort_by_key(|event| event.t_ns);
    let mut since = HashMap::new();
    let mut longest = 0;
    for event in events {
        let attempt = (event.pid, &event.key, &event.owner);
        match event.kind {
            EventKind::Wait => drop(since.insert(attempt, event.t_ns)),
            EventKind::Acquired => {
                let from = since.remove(&attempt).unwrap_or(event.t_ns);
                let stopped =
                    stops.iter().filter(|stop| stop.pid.is_none_or(|pid| pid == event.pid));
                let stopped: u64 = stopped
                    .map(|stop| {
                        stop.until_ns.min(event.t_ns).saturating_sub(stop.from_ns.max(from))
                    })
                    .sum();
                longest = longest.max((event.t_ns - from).saturating_sub(stopped));
            }
            _ => {}
        }
    }
    Duration::from_nanos(longest)
}
