//! Metrics of the locks, by the prefix of their keys.

use super::gauges::{GaugeSpec, register};
use super::runs::RunMetrics;
use crate::report::pause::Pause;
use crate::text::clean_key;
use crate::tools::locks::Snapshot;
use crate::tools::table::prefix_of;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use redismutex::Shares;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

/// The most values of the `prefix` label. Keys may contain ids, and each value makes a series.
const MAX_PREFIXES: usize = 100;
/// A prefix without locks is reported with zeros for this long, unless a new prefix replaces it.
const IDLE_PREFIX_KEPT: Duration = Duration::from_hours(1);
/// At most [`MAX_PREFIXES`] prefixes are replaced within this time. Otherwise keys such as
/// `order-17` would create new series with every scan.
const REPLACEMENT_WINDOW: Duration = Duration::from_secs(600);
/// The label for all prefixes beyond [`MAX_PREFIXES`].
const OTHERS: &str = "others";

type Labels = Vec<(&'static str, String)>;

/// The totals of all locks with one key prefix.
#[derive(Default)]
struct PrefixStats {
    held: u64,
    holders: u64,
    permits_in_use: u64,
    permits_limit: u64,
    without_expiry: u64,
    waiting: u64,
    longest_hold: Duration,
    longest_wait: Duration,
    least_left: Option<Duration>,
    hand_offs: u64,
    last_held: Option<Instant>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ScanStatus {
    #[default]
    Down,
    /// The server answers, but no scan has finished since it was down.
    Scanning,
    Scanned,
}

/// The gauges from the last scan, and the hand-offs counted since the first.
#[derive(Default)]
pub(super) struct Metrics {
    pub(super) status: ScanStatus,
    /// Whether a free lock would be granted; `None` while that is unknown.
    pub(super) is_grantable: Option<bool>,
    /// The wait for a free lock, which may be zero; `None` while its end is unknown.
    pub(super) pause: Option<Pause>,
    runs: RunMetrics,
    /// The times at which a prefix was replaced, within the last `REPLACEMENT_WINDOW`.
    replacements: Vec<Instant>,
    groups: BTreeMap<String, PrefixStats>,
    /// The fence that each key was last seen with.
    fences: HashMap<Vec<u8>, Option<u64>>,
}

impl Metrics {
    pub(super) fn update(&mut self, snapshot: &Snapshot, now: Instant) {
        self.status = ScanStatus::Scanned;
        self.runs.update(&snapshot.runs);
        self.replacements.retain(|at| now - *at < REPLACEMENT_WINDOW);
        self.groups.retain(|_, group| {
            let PrefixStats { hand_offs, last_held, .. } = *group;
            *group = PrefixStats { hand_offs, last_held, ..PrefixStats::default() };
            last_held.is_some_and(|at| now - at < IDLE_PREFIX_KEPT)
        });
        let rows = snapshot.locks.iter().map(|row| (clean_key(prefix_of(&row.key)), row));
        let mut rows: Vec<_> = rows.collect();
        // Count known prefixes first, so that none of them looks idle and is replaced by a new one.
        rows.sort_by_cached_key(|(prefix, _)| !self.groups.contains_key(prefix));
        let mut fences = HashMap::with_capacity(rows.len());
        for (prefix, row) in rows {
            let before = self.fences.get(&row.key);
            let changed = before.is_some_and(|fence| *fence != row.holder.fence);
            fences.insert(row.key.clone(), row.holder.fence);
            let group = self.group(prefix, now);
            group.last_held = Some(now);
            group.hand_offs += u64::from(changed);
            group.held += 1;
            let shares = row.shares.as_ref();
            group.holders += shares.map_or(1, |shares| shares.count);
            if let Some(&Shares { permits, limit: Some(limit), .. }) = shares {
                group.permits_in_use += permits;
                group.permits_limit += u64::from(limit);
            }
            group.waiting += row.waiting;
            group.longest_hold = group.longest_hold.max(row.holder.age.unwrap_or_default());
            group.longest_wait = group.longest_wait.max(row.longest_wait.unwrap_or_default());
            // The key of several shares lasts as long as the lease that ends last.
            let first_to_end = shares.and_then(|shares| shares.holders.first()?.remaining);
            match first_to_end.or(row.holder.remaining) {
                Some(left) => {
                    group.least_left = Some(group.least_left.map_or(left, |it| it.min(left)));
                }
                None => group.without_expiry += 1,
            }
        }
        self.fences = fences;
    }

    fn group(&mut self, prefix: String, now: Instant) -> &mut PrefixStats {
        let has_place = self.groups.contains_key(&prefix)
            || self.groups.len() - usize::from(self.groups.contains_key(OTHERS)) < MAX_PREFIXES
            || self.remove_idle_prefix(now);
        self.groups.entry(if has_place { prefix } else { OTHERS.to_owned() }).or_default()
    }

    /// Removes the prefix that has been without locks for longest. Returns whether it did.
    fn remove_idle_prefix(&mut self, now: Instant) -> bool {
        if self.replacements.len() >= MAX_PREFIXES {
            return false;
        }
        let idle = self.groups.iter().filter(|(name, group)| group.held == 0 && *name != OTHERS);
        let Some((oldest, _)) = idle.min_by_key(|(_, group)| group.last_held) else { return false };
        self.groups.remove(&oldest.clone());
        self.replacements.push(now);
        true
    }

    pub(super) fn text(&self) -> String {
        let mut registry = Registry::with_prefix("redismutex");
        let up = Gauge::<i64>::default();
        up.set((self.status != ScanStatus::Down).into());
        registry.register("up", "Whether the server of the locks answers", up);
        if let Some(is_grantable) = self.is_grantable {
            let grantable = Gauge::<i64>::default();
            grantable.set(is_grantable.into());
            registry.register("grantable", "Whether a new lock can be acquired", grantable);
        }
        if let Some(pause) = self.pause {
            register_pause(&mut registry, pause);
        }
        // Unless the last scan succeeded, the gauges are stale and so are omitted.
        if self.status == ScanStatus::Scanned {
            self.gauges(&mut registry);
            self.runs.register(&mut registry);
        }
        let hand_offs = Family::<Labels, Counter>::default();
        for (prefix, group) in &self.groups {
            hand_offs.get_or_create(&vec![("prefix", prefix.clone())]).inc_by(group.hand_offs);
        }
        let help = "Hand-offs that were seen: at most one for each lock and scan";
        registry.register("hand_offs", help, hand_offs);
        let mut text = String::new();
        let _ = encode(&mut text, &registry);
        text
    }

    fn gauges(&self, registry: &mut Registry) {
        let gauges: [GaugeSpec<PrefixStats>; 9] = [
            ("locks_held", "Locks that are held", |it| Some(it.held as f64)),
            ("holders", "Holders: a semaphore or a read lock may have several", |it| {
                Some(it.holders as f64)
            }),
            ("permits_in_use", "Permits of semaphores that are in use", |it| {
                Some(it.permits_in_use as f64)
            }),
            ("permits_limit", "The sum of the limits of the semaphores that are held", |it| {
                Some(it.permits_limit as f64)
            }),
            ("locks_without_expiry", "Locks that stay if their holder dies", |it| {
                Some(it.without_expiry as f64)
            }),
            ("waiters", "Waiters in line", |it| Some(it.waiting as f64)),
            ("longest_hold_seconds", "For how long the oldest holder has had its lock", |it| {
                Some(it.longest_hold.as_secs_f64())
            }),
            ("longest_wait_seconds", "For how long the oldest waiter has waited", |it| {
                Some(it.longest_wait.as_secs_f64())
            }),
            ("least_lease_left_seconds", "What is left of the lease that ends first", |it| {
                Some(it.least_left?.as_secs_f64())
            }),
        ];
        register(registry, &gauges, "prefix", &self.groups);
    }
}

fn register_pause(registry: &mut Registry, pause: Pause) {
    for (name, help, left) in [
        ("pause_left_seconds", "What is left of the whole failover pause", pause.left),
        (
            "pause_first_keys_left_seconds",
            "What is left of the pause for the keys that open first",
            pause.first_keys_left,
        ),
    ] {
        let gauge = Gauge::<f64, AtomicU64>::default();
        gauge.set(left.as_secs_f64());
        registry.register(name, help, gauge);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::holders::HolderView;
    use crate::tools::locks::LockRow;
    use std::time::SystemTime;

    fn row(key: &str, fence: u64) -> LockRow {
        LockRow {
            key: key.into(),
            holder: HolderView {
                label: None,
                age: Some(Duration::from_secs(90)),
                remaining: Some(Duration::from_secs(20)),
                fence: Some(fence),
                share: None,
            },
            shares: None,
            waiting: 2,
            longest_wait: Some(Duration::from_secs(60)),
            server_time: SystemTime::UNIX_EPOCH,
        }
    }

    impl Metrics {
        fn take(&mut self, rows: &[LockRow]) {
            self.update(&Snapshot { locks: rows.to_vec(), ..Snapshot::default() }, Instant::now());
        }
    }

    #[test]
    fn prefixes_are_replaced_at_a_limited_rate_and_expire() {
        let (mut metrics, start) = (Metrics::default(), Instant::now());
        let mut names = std::collections::BTreeSet::new();
        for scan in 0..50 {
            let orders = (0..80).map(|number| row(&format!("order-{scan}-{number}"), 1));
            metrics.take(&orders.chain([row("steady:1", 1)]).collect::<Vec<_>>());
            assert_eq!(metrics.groups["steady"].held, 1);
            names.extend(metrics.groups.keys().cloned());
        }
        assert_eq!(names.len(), 2 * MAX_PREFIXES + 1);
        let snapshot = Snapshot { locks: vec![row("late:1", 1)], ..Snapshot::default() };
        metrics.update(&snapshot, start + 2 * REPLACEMENT_WINDOW);
        assert_eq!(metrics.groups["late"].held, 1);
        metrics.update(&snapshot, start + 2 * IDLE_PREFIX_KEPT);
        assert_eq!(metrics.groups.len(), 1);
    }

    #[test]
    fn totals_are_by_prefix_and_count_hand_offs() {
        let mut metrics = Metrics::default();
        metrics.take(&[row("job:1", 1), row("job:2", 1), row("deploy/web", 1), row("cron", 1)]);
        metrics.take(&[row("job:1", 2), row("job:2", 1), row("deploy/web", 1)]);
        let text = metrics.text();
        for line in [
            "redismutex_up 1",
            "redismutex_locks_held{prefix=\"job\"} 2.0",
            "redismutex_waiters{prefix=\"job\"} 4.0",
            "redismutex_longest_wait_seconds{prefix=\"deploy\"} 60.0",
            "redismutex_locks_held{prefix=\"cron\"} 0.0",
            "redismutex_hand_offs_total{prefix=\"job\"} 1",
        ] {
            assert!(text.lines().any(|it| it == line), "no {line}:\n{text}");
        }
    }

    #[test]
    fn the_number_of_series_is_limited() {
        let mut metrics = Metrics::default();
        let rows: Vec<LockRow> =
            (0..1000).map(|number| row(&format!("customer-{number}"), 1)).collect();
        metrics.take(&rows);
        assert!(metrics.groups.len() <= MAX_PREFIXES + 1);
        assert!(metrics.text().contains("redismutex_locks_held{prefix=\"others\"} 900.0"));
    }
}
