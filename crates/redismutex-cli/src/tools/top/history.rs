//! What is known of a lock from earlier looks: its rate of hand-offs, and who had it before.
//!
//! Knows no terminal and no server: looks and moments come in as arguments.

use crate::tools::locks::LockRow;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Hand-offs are counted over this time.
const RATE_WINDOW: Duration = Duration::from_secs(10);
/// What was not seen for this long is forgotten.
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// The most former holders that are remembered for a lock.
const LONGEST_HISTORY: usize = 50;

/// One lock's past.
pub(super) struct LockHistory {
    /// The present holder, as it was last seen.
    row: LockRow,
    /// The longest lease seen under this fence: what a full one must at least be.
    longest: Duration,
    /// When the fence was seen to change.
    changes: VecDeque<Instant>,
    /// When it was looked, from the second look on.
    samples: VecDeque<Instant>,
    first: Instant,
    last: Instant,
    /// Who had it before, the latest first.
    pub(super) history: VecDeque<FormerHolder>,
}

/// Somebody who had the lock.
#[derive(Clone, Debug)]
pub(super) struct FormerHolder {
    pub(super) holder: String,
    /// How long it had the lock when it was last seen with it.
    pub(super) held: Option<Duration>,
    /// When the next one was seen.
    pub(super) until: Instant,
}

impl LockHistory {
    pub(super) fn new(row: LockRow, now: Instant) -> Self {
        let (changes, samples, history) = Default::default();
        let longest = Duration::ZERO;
        Self { row, longest, changes, samples, first: now, last: now, history }
    }

    /// Takes in one more look.
    pub(super) fn update(&mut self, row: &LockRow, now: Instant) {
        self.last = now;
        if self.first < now {
            self.samples.push_back(now);
        }
        if self.row.fence != row.fence {
            self.longest = Duration::ZERO;
            self.changes.push_back(now);
            let (holder, held) = (self.row.holder(), self.row.age);
            self.history.push_front(FormerHolder { holder, held, until: now });
            self.history.truncate(LONGEST_HISTORY);
        }
        self.row = row.clone();
        self.longest = row.remaining.map_or(self.longest, |left| self.longest.max(left));
        for seen in [&mut self.changes, &mut self.samples] {
            while seen
                .front()
                .is_some_and(|when| now.saturating_duration_since(*when) > RATE_WINDOW)
            {
                seen.pop_front();
            }
        }
    }

    /// What is left of the lease, of 1; `None` where it never ends.
    pub(super) fn lease(&self) -> Option<f64> {
        let left = self.row.remaining?.as_secs_f64();
        Some(left / self.longest.as_secs_f64().max(0.001))
    }

    /// Per second, as far as they were seen.
    pub(super) fn hand_offs(&self) -> f64 {
        let seen_for = self.last.saturating_duration_since(self.first);
        self.changes.len() as f64
            / seen_for.clamp(Duration::from_secs(1), RATE_WINDOW).as_secs_f64()
    }

    /// Whether there may be more of them: between two looks one at most is seen, so a lock that has
    /// changed hands at most looks has probably done so more than once between some.
    pub(super) fn is_lower_bound(&self) -> bool {
        self.changes.len() * 2 > self.samples.len()
    }

    pub(super) fn is_fresh(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last) < FORGET_AFTER
    }
}
