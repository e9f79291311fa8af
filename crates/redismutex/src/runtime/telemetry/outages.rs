//! Decides which events of an outage are warnings, so that their number does not grow with the
//! number of locks. An `Event` names no server, so the text of its fault identifies the outage.

use crate::sys::clock;
use redismutex_core::Instant;
use redismutex_core::engine::{Event, EventKind};
use redismutex_core::protocol::{Fault, Key};
use redismutex_core::sync::{Mutex, try_lock};
use std::collections::VecDeque;
use std::time::Duration;

const REMINDER_INTERVAL: Duration = Duration::from_secs(60);
/// The limit of outages, and of the keys of each, because no event may ever report their end.
const MAX_REMEMBERED: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Activity {
    Waiting,
    /// An acquisition that has given up. Only `repeat` reports a recovery afterwards.
    Trying,
    Renewing,
}

struct Outage {
    activity: Activity,
    fault: String,
    warned_at: Instant,
    /// The latest keys that have met the fault. A success of one of them ends the outage.
    keys: VecDeque<Key>,
}

struct Outages(VecDeque<Outage>);

static OUTAGES: Mutex<Outages> = Mutex::new(Outages(VecDeque::new()));

/// Whether `event` is the start of an outage, a reminder of it, or its end.
pub(super) fn is_news(event: &Event) -> bool {
    // A forked child may inherit the mutex in its locked state, and then warns of every fault.
    let outages = || try_lock(&OUTAGES);
    let fails = |activity, fault: &Fault| {
        let text = fault.clone().for_any_key().message;
        outages().is_none_or(|mut it| it.on_fault(activity, &event.key, &text, clock::now()))
    };
    let works = |activity| outages().is_some_and(|mut it| it.on_success(activity, &event.key));
    match &event.kind {
        EventKind::WaitFault(fault) | EventKind::Unavailable(fault)
            if fault.pause_left().is_some() =>
        {
            false
        }
        EventKind::WaitFault(fault) => fails(Activity::Waiting, fault),
        EventKind::Unavailable(fault) => fails(Activity::Trying, fault),
        EventKind::RenewalFailed { fault, .. } => fails(Activity::Renewing, fault),
        EventKind::WaitRecovered => works(Activity::Waiting) | works(Activity::Trying),
        EventKind::Renewed => works(Activity::Renewing),
        _ => false,
    }
}

impl Outages {
    /// Returns whether a warning is due.
    fn on_fault(&mut self, activity: Activity, key: &Key, fault: &str, now: Instant) -> bool {
        let known = self.0.iter_mut().find(|it| it.activity == activity && it.fault == fault);
        let Some(known) = known else {
            let keys = VecDeque::from([key.clone()]);
            remember(&mut self.0, Outage { activity, fault: fault.into(), warned_at: now, keys });
            return true;
        };
        if !known.keys.contains(key) {
            remember(&mut known.keys, key.clone());
        }
        let is_due = now >= known.warned_at + REMINDER_INTERVAL;
        if is_due {
            known.warned_at = now;
        }
        is_due
    }

    /// Returns whether an outage has ended.
    fn on_success(&mut self, activity: Activity, key: &Key) -> bool {
        let count = self.0.len();
        self.0.retain(|it| it.activity != activity || !it.keys.contains(key));
        self.0.len() < count
    }
}

fn remember<T>(latest: &mut VecDeque<T>, item: T) {
    if latest.len() == MAX_REMEMBERED {
        latest.pop_front();
    }
    latest.push_back(item);
}

#[cfg(test)]
mod tests {
    use super::Activity::Renewing;
    use super::*;

    #[test]
    fn outage_of_many_locks_has_one_start_one_reminder_and_one_end() {
        let mut outages = Outages(VecDeque::new());
        let keys: Vec<_> = (0..200u8).map(|number| Key::new(&[number])).collect();
        for now in [Instant(0), Instant(0) + REMINDER_INTERVAL] {
            let warnings = keys.iter().filter(|key| outages.on_fault(Renewing, key, "down", now));
            assert_eq!(warnings.count(), 1);
        }
        assert!(!outages.on_success(Renewing, &Key::new(b"on another shard")));
        assert_eq!(keys.iter().filter(|key| outages.on_success(Renewing, key)).count(), 1);
        assert!(outages.on_fault(Renewing, &keys[0], "down", Instant(0) + REMINDER_INTERVAL));
    }
}
