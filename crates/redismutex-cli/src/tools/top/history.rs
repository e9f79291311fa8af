//! Derives a lock's hand-off rate and former holders from successive samples.

use crate::report::holders::HolderView;
use crate::tools::locks::LockRow;
use redismutex::Holder;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Hand-offs are counted over this time.
const RATE_WINDOW: Duration = Duration::from_secs(10);
/// A lock that was not seen for this long is forgotten.
const FORGET_AFTER: Duration = Duration::from_secs(60);
const LONGEST_HISTORY: usize = 50;

/// What `top` has seen of one lock over successive refreshes, to show how it changes hands.
pub(super) struct LockHistory {
    /// The present holder, as it was last seen.
    row: Arc<LockRow>,
    /// The longest remaining lease seen for the present holder, as an estimate of its full lease.
    longest: Duration,
    /// The times at which a new fence, and so a new holder, was seen.
    changes: VecDeque<Instant>,
    /// The times of the samples, except the first.
    samples: VecDeque<Instant>,
    first: Instant,
    last: Instant,
    /// The earlier holders, most recent first.
    pub(super) former_holders: Arc<[FormerHolder]>,
}

#[derive(Clone, Debug)]
pub(super) struct FormerHolder {
    /// The holder as it was last seen.
    pub(super) holder: HolderView,
    /// When the next holder was first seen.
    pub(super) until: Instant,
}

/// The holders of `before` that are gone in `after`.
fn departed(before: &LockRow, after: &LockRow) -> Vec<HolderView> {
    let Some(shares) = &before.shares else {
        return Vec::from_iter(
            (before.holder.fence != after.holder.fence).then(|| before.holder.clone()),
        );
    };
    // If the server lists only some of the holders, an unlisted one may still hold its share.
    let is_gone = |holder: &&Holder| {
        after.shares.as_ref().is_none_or(|now| {
            now.count == now.holders.len() as u64
                && now.holders.iter().all(|it| it.value != holder.value)
        })
    };
    shares.holders.iter().filter(is_gone).map(|it| HolderView::of(it, before.server_time)).collect()
}

impl LockHistory {
    pub(super) fn new(row: Arc<LockRow>, now: Instant) -> Self {
        let (changes, samples, former_holders) = Default::default();
        let longest = Duration::ZERO;
        Self { row, longest, changes, samples, first: now, last: now, former_holders }
    }

    pub(super) fn update(&mut self, row: &Arc<LockRow>, now: Instant) {
        self.last = now;
        if self.first < now {
            self.samples.push_back(now);
        }
        if self.row.holder.fence != row.holder.fence {
            self.longest = Duration::ZERO;
            self.changes.push_back(now);
        }
        let gone = departed(&self.row, row);
        if !gone.is_empty() {
            let gone = gone.into_iter().rev().map(|holder| FormerHolder { holder, until: now });
            let all = gone.chain(self.former_holders.iter().cloned());
            self.former_holders = all.take(LONGEST_HISTORY).collect();
        }
        self.row = row.clone();
        self.longest = row.holder.remaining.map_or(self.longest, |left| self.longest.max(left));
        for seen in [&mut self.changes, &mut self.samples] {
            seen.retain(|when| now.saturating_duration_since(*when) <= RATE_WINDOW);
        }
    }

    /// The remaining fraction of the lease; `None` if the key has no expiry.
    pub(super) fn lease(&self) -> Option<f64> {
        let left = self.row.holder.remaining?.as_secs_f64();
        Some(left / self.longest.as_secs_f64().max(0.001))
    }

    /// The observed hand-offs per second.
    pub(super) fn hand_offs(&self) -> f64 {
        let seen_for = self.last.saturating_duration_since(self.first);
        self.changes.len() as f64
            / seen_for.clamp(Duration::from_secs(1), RATE_WINDOW).as_secs_f64()
    }

    /// Whether the real rate is probably higher. A sample shows at most one hand-off, so some were
    /// likely missed if most samples show one.
    pub(super) fn is_lower_bound(&self) -> bool {
        self.changes.len() * 2 > self.samples.len()
    }

    pub(super) fn is_fresh(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last) < FORGET_AFTER
    }
}
