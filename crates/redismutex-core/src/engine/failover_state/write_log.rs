//! The grants and extensions that a client relies on. They tell which servers it has to check.

use crate::engine::lease::Lease;
use crate::protocol::failover::declaration::Family;
use crate::protocol::{Effect, Key, LockKeys, Request};
use crate::{Instant, lease};
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Leases that are never released would fill the memory. Between this many and twice as many stay.
const KEPT_LEASES: usize = 1024;

/// A lock and an owner token. A token that the user has chosen may hold several locks.
type HolderId = (Key, Arc<str>);

/// What the server has confirmed about one lease.
#[derive(Clone)]
struct LoggedLease {
    keys: Arc<LockKeys>,
    /// Dangles once the guard is gone, as after a leak.
    holder: Weak<Lease>,
    length: Duration,
    end: Instant,
    /// The position of its last write among all writes.
    number: u64,
}

/// The leases that this client has not released.
#[derive(Clone, Default)]
pub(super) struct WriteLog {
    leases: HashMap<HolderId, LoggedLease>,
    /// For each family, the greatest end and length of the leases that were dropped to save memory.
    dropped: BTreeMap<Family, LoggedLease>,
    writes: u64,
}

impl WriteLog {
    pub(super) fn on_grant(&mut self, lease: &Arc<Lease>, now: Instant) {
        let logged = LoggedLease {
            keys: lease.keys.clone(),
            holder: Arc::downgrade(lease),
            // The first lease may be longer, to cover `min_hold`.
            length: lease.expiry().max(now.until(lease.ends_at())),
            end: lease.ends_at(),
            number: 0,
        };
        self.insert((lease.keys.lock.clone(), lease.token.clone()), logged, now);
    }

    /// Logs a renewal or an extension that was sent at `sent`, and has succeeded.
    pub(super) fn on_extension(&mut self, request: &Request, sent: Instant) {
        let Some((token, length)) = request.lease() else { return };
        let keys = request.keys.clone();
        let id = (keys.lock.clone(), token.clone());
        let before = self.leases.remove(&id);
        let end = lease::deadline(sent, length);
        let end = match &before {
            Some(before) if request.effect() == Effect::Lengthens => end.max(before.end),
            _ => end,
        };
        let holder = before.map_or(Weak::new(), |it| it.holder);
        self.insert(id, LoggedLease { keys, holder, length, end, number: 0 }, sent);
    }

    /// Forgets a lease that is lost or being released. A shutdown can execute a release without
    /// answering it, so this must not wait for the reply.
    pub(super) fn on_end(&mut self, key: &Key, token: &Arc<str>) {
        self.leases.remove(&(key.clone(), token.clone()));
    }

    fn insert(&mut self, id: HolderId, lease: LoggedLease, now: Instant) {
        self.writes += 1;
        self.leases.insert(id, LoggedLease { number: self.writes, ..lease });
        if self.leases.len() < 2 * KEPT_LEASES {
            return;
        }
        let first_kept = self.writes - KEPT_LEASES as u64;
        for (_, old) in self.leases.extract_if(|_, it| it.number < first_kept) {
            let family = old.keys.family();
            let kept = greatest(self.dropped.remove(&family).into_iter().chain([old]), now);
            self.dropped.extend(kept.map(|kept| (family, kept)));
        }
        debug_assert!(self.leases.len() <= KEPT_LEASES + 1, "each lease has a number of its own");
    }

    fn running(&self, now: Instant) -> impl Iterator<Item = &LoggedLease> {
        self.leases.values().chain(self.dropped.values()).filter(move |it| now < it.end)
    }

    pub(super) fn running_count(&self, now: Instant) -> usize {
        self.running(now).count()
    }

    pub(super) fn has_running(&self, now: Instant) -> bool {
        self.running(now).next().is_some()
    }

    /// For each group, such as a server: the keys of a lease that still runs, and the greatest
    /// length of all such leases.
    pub(super) fn longest_running<S: Ord>(
        &self,
        now: Instant,
        group_of: impl Fn(&LockKeys) -> S,
    ) -> Vec<(Arc<LockKeys>, Duration)> {
        let mut by_group = BTreeMap::<S, Vec<&LoggedLease>>::new();
        for lease in self.running(now) {
            by_group.entry(group_of(&lease.keys)).or_default().push(lease);
        }
        let longest =
            by_group.into_values().filter_map(|all| greatest(all.into_iter().cloned(), now));
        longest.map(|it| (it.keys, it.length)).collect()
    }

    /// The leases that have a guard in this process and end after `time`.
    pub(super) fn held_after(&self, time: Instant) -> Vec<Arc<Lease>> {
        let running = self.leases.values().filter(|it| time < it.end);
        running.filter_map(|it| it.holder.upgrade()).collect()
    }
}

/// Of the `leases` that still run, the one that ends last, with the greatest length of any.
fn greatest(leases: impl Iterator<Item = LoggedLease>, now: Instant) -> Option<LoggedLease> {
    leases.filter(|it| now < it.end).reduce(|one, other| {
        let length = one.length.max(other.length);
        LoggedLease { length, ..std::cmp::max_by_key(one, other, |it| (it.end, it.number)) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::LeaseState;

    const START: Instant = Instant(1_000_000_000);
    const MINUTE: Duration = Duration::from_secs(60);

    fn grant(log: &mut WriteLog, number: usize, length: Duration) -> Arc<Lease> {
        let keys = LockKeys::of(number.to_string().as_bytes()).unwrap().into();
        let state = LeaseState::new(START + length, length, None);
        let lease = Arc::new(Lease::new(keys, "token".into(), "".into(), None, state));
        log.on_grant(&lease, START);
        lease
    }

    #[test]
    fn released_lease_needs_no_check() {
        let mut log = WriteLog::default();
        let lease = grant(&mut log, 1, MINUTE * 60);
        assert!(log.has_running(START));
        log.on_end(&lease.keys.lock, &lease.token);
        assert!(log.longest_running(START, |_| ()).is_empty());
    }

    #[test]
    fn leaked_leases_take_bounded_memory_and_a_dropped_one_still_counts() {
        let mut log = WriteLog::default();
        grant(&mut log, 0, MINUTE * 10);
        (1..5 * KEPT_LEASES).for_each(|number| drop(grant(&mut log, number, MINUTE)));
        assert!(log.leases.len() < 2 * KEPT_LEASES);
        assert_eq!(log.longest_running(START + MINUTE * 2, |_| ())[0].1, MINUTE * 10);
        assert!(!log.has_running(START + MINUTE * 10));
    }
}
