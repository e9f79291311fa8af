//! The releases of this process that no caller waits for (`wait_for_release(false)`).
//!
//! A later acquire may overtake such a release: on another connection, or if the release has to be
//! sent again. The acquire then finds the release here, and waits for it.

use redismutex_core::engine::JobSchedule;
use redismutex_core::protocol::Key;
use redismutex_core::sync::{Mutex, lock};
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

/// The number of keys below which answered releases are not swept.
const MIN_KEYS_TO_SWEEP: usize = 64;

/// A release that was sent without waiting for its reply.
#[derive(Clone)]
pub(crate) struct DetachedRelease {
    /// Dangles once the release has been answered or given up.
    pub(crate) unanswered: Weak<()>,
    /// The schedule of the watchdog that reads the reply and retries.
    pub(crate) watchdog: Weak<JobSchedule>,
}

impl DetachedRelease {
    pub(super) fn is_pending(&self) -> bool {
        self.unanswered.strong_count() > 0
    }
}

/// Removes the answered `releases`, and makes the watchdogs check the replies of the others now.
/// Returns whether any is left.
pub(crate) fn check(releases: &mut Vec<DetachedRelease>) -> bool {
    releases.retain(DetachedRelease::is_pending);
    watchdogs(releases).iter().for_each(|watchdog| watchdog.check_now());
    !releases.is_empty()
}

pub(crate) fn watchdogs(releases: &[DetachedRelease]) -> Vec<Arc<JobSchedule>> {
    let mut watchdogs: Vec<_> = releases.iter().filter_map(|it| it.watchdog.upgrade()).collect();
    watchdogs.dedup_by(|one, other| Arc::ptr_eq(one, other));
    watchdogs
}

/// The detached releases of all mutexes, by key. Servers are not told apart, because one server may
/// have several addresses.
#[derive(Default)]
pub(crate) struct DetachedReleases {
    /// Keeps processes that always wait for their releases from locking `table`.
    is_used: AtomicBool,
    table: Mutex<ReleaseTable>,
}

#[derive(Default)]
struct ReleaseTable {
    by_key: HashMap<Key, VecDeque<DetachedRelease>>,
    keys_after_sweep: usize,
}

impl DetachedReleases {
    pub(crate) fn add(&self, key: Key, release: DetachedRelease) {
        self.is_used.store(true, Ordering::Release);
        let mut table = lock(&self.table);
        if table.by_key.len() >= MIN_KEYS_TO_SWEEP.max(2 * table.keys_after_sweep) {
            table.by_key.retain(|_, releases| releases.iter().any(DetachedRelease::is_pending));
            table.keys_after_sweep = table.by_key.len();
        }
        let releases = table.by_key.entry(key).or_default();
        while releases.front().is_some_and(|oldest| !oldest.is_pending()) {
            releases.pop_front();
        }
        releases.push_back(release);
    }

    /// Whether a release of `key` may be unanswered.
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        let is_pending = |it: &VecDeque<_>| it.iter().rev().any(DetachedRelease::is_pending);
        self.is_used.load(Ordering::Acquire)
            && lock(&self.table).by_key.get(&Key::new(key)).is_some_and(is_pending)
    }

    pub(crate) fn of(&self, key: &[u8]) -> Vec<DetachedRelease> {
        lock(&self.table).by_key.get(&Key::new(key)).into_iter().flatten().cloned().collect()
    }

    pub(crate) fn all(&self) -> Vec<DetachedRelease> {
        lock(&self.table).by_key.values().flatten().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answered_releases_are_forgotten() {
        let (releases, pending) = (DetachedReleases::default(), Arc::new(()));
        let release = |unanswered| DetachedRelease { unanswered, watchdog: Weak::new() };
        releases.add(Key::new(b"pending"), release(Arc::downgrade(&pending)));
        for number in 0..1000_u32 {
            releases.add(Key::new(&number.to_be_bytes()), release(Weak::new()));
            releases.add(Key::new(b"same"), release(Weak::new()));
        }
        assert!(releases.all().len() <= MIN_KEYS_TO_SWEEP);
        assert!(releases.has(b"pending") && !releases.has(b"same"));
    }
}
