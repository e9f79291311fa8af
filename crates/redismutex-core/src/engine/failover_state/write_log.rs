//! The grants and extensions that a client relies on. They tell which servers it has to check, and
//! whether a restarted server has lost data.

use crate::engine::lease::Lease;
use crate::protocol::failover::short_pause::PastWrite;
use crate::protocol::{Effect, Key, LockKeys, Request};
use crate::retention::SHORT_RETENTION;
use crate::sort;
use crate::{Fence, Instant, lease};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A server's file has all writes up to some point, so the newest leases stand for the others.
const REPORTED_LEASES: usize = 32;
/// Leases that are never released would fill the memory. Between this many and twice as many stay.
const KEPT_LEASES: usize = 1024;
/// A renewed lease may be this much too short without counting as lost, so that a slow request
/// costs no full pause. That is safe because the watchdog renews it again at once.
const RENEWAL_TOLERANCE: Duration = Duration::from_secs(1);

/// A lock and an owner token. A token that the user has chosen may hold several locks.
type HolderId = (Key, Arc<str>);

/// Who in this process may hear that a lock is in doubt.
#[derive(Clone)]
enum Holder {
    /// Dangles once the guard is gone, as after a leak.
    Guard(Weak<Lease>),
    /// The observer of an idle lock, whose work may go on after its guard is dropped. The log may
    /// drop it under its mutex: no task awaits a lease without owners, and observers own no lock.
    Observer(Arc<Lease>),
}

impl Holder {
    fn lease(&self) -> Option<Arc<Lease>> {
        match self {
            Self::Guard(lease) => lease.upgrade(),
            Self::Observer(lease) => Some(lease.clone()),
        }
    }
}

/// What the server has confirmed about one lease.
#[derive(Clone)]
struct LoggedLease {
    keys: Arc<LockKeys>,
    holder: Holder,
    /// `None` if this client has only extended the lock, by its token.
    fence: Option<Fence>,
    length: Duration,
    end: Instant,
    /// Until when an extension has kept the lock. A grant alone is judged by its record, because
    /// other programs delete such locks.
    extended_to: Instant,
    /// `extended_to` in ms of the server's time, if the extension has reported that time.
    server_end_ms: Option<u64>,
    /// The position of its last write among all writes.
    number: u64,
}

/// The leases that this client has not released, and its last grant.
#[derive(Clone, Default)]
pub(super) struct WriteLog {
    leases: HashMap<HolderId, LoggedLease>,
    last_grant: Option<(HolderId, LoggedLease)>,
    /// The greatest end and length of the leases that were dropped to save memory.
    dropped: Option<LoggedLease>,
    writes: u64,
}

impl WriteLog {
    pub(super) fn on_grant(&mut self, lease: &Arc<Lease>, now: Instant) {
        let keys = lease.keys.clone();
        let fence = lease.fence;
        let end = lease.ends_at();
        let id = (keys.lock.clone(), lease.token.clone());
        let length = lease.expiry();
        let logged = LoggedLease {
            keys,
            holder: Holder::Guard(Arc::downgrade(lease)),
            fence,
            length,
            end,
            extended_to: Instant(0),
            server_end_ms: None,
            number: 0,
        };
        self.last_grant = Some((id.clone(), logged.clone()));
        self.insert(id, logged, now);
    }

    /// Keeps `lease` for its observer, until the log forgets the lock.
    pub(super) fn keep(&mut self, lease: &Arc<Lease>) {
        if let Some(logged) = self.leases.get_mut(&(lease.keys.lock.clone(), lease.token.clone())) {
            logged.holder = Holder::Observer(lease.clone());
        }
    }

    /// Logs a renewal or an extension that was sent at `sent`, and has succeeded at the server's
    /// time `server_ms`, if that is known.
    pub(super) fn on_extension(
        &mut self,
        request: &Request,
        sent: Instant,
        server_ms: Option<u64>,
    ) {
        let Some((token, length)) = request.lease() else { return };
        let keys = request.keys.clone();
        let end = lease::deadline(sent, length);
        let id = (keys.lock.clone(), token.clone());
        let before = self.leases.remove(&id);
        let fence = before.as_ref().and_then(|it| it.fence);
        let server_end_ms = server_ms.map(|it| it + sent.until(end).as_millis() as u64);
        let holder = before.as_ref().map_or(Holder::Guard(Weak::new()), |it| it.holder.clone());
        let mut logged = LoggedLease {
            keys,
            holder,
            fence,
            length,
            end,
            extended_to: end,
            server_end_ms,
            number: 0,
        };
        if request.effect() == Effect::Lengthens {
            logged.extended_to = end.earlier(RENEWAL_TOLERANCE);
            if let Some(before) = before {
                logged.end = end.max(before.end);
                if before.extended_to > logged.extended_to {
                    logged.extended_to = before.extended_to;
                    logged.server_end_ms = before.server_end_ms;
                }
            }
        }
        if let Some((_, last)) = self.last_grant.as_mut().filter(|(last, _)| *last == id) {
            last.end = logged.end;
        }
        self.insert(id, logged, sent);
    }

    /// Forgets a lease that is lost or being released. A shutdown can execute a release without
    /// answering it, so this must not wait for the reply.
    pub(super) fn on_end(&mut self, key: &Key, token: &Arc<str>, now: Instant) {
        let id = (key.clone(), token.clone());
        self.leases.remove(&id);
        if let Some((_, last)) = self.last_grant.as_mut().filter(|(last, _)| *last == id) {
            last.end = last.end.min(now);
        }
    }

    fn insert(&mut self, id: HolderId, lease: LoggedLease, now: Instant) {
        debug_assert!(lease.extended_to <= lease.end, "an extension is part of its lease");
        self.writes += 1;
        self.leases.insert(id, LoggedLease { number: self.writes, ..lease });
        if self.leases.len() < 2 * KEPT_LEASES {
            return;
        }
        let first_kept = self.writes - KEPT_LEASES as u64;
        let old = self.leases.extract_if(|_, it| it.number < first_kept).map(|(_, it)| it);
        self.dropped = greatest(old.chain(self.dropped.take()), now);
        debug_assert!(self.leases.len() <= KEPT_LEASES + 1, "each lease has a number of its own");
    }

    fn running(&self, now: Instant) -> impl Iterator<Item = &LoggedLease> {
        self.leases.values().chain(&self.dropped).filter(move |it| now < it.end)
    }

    pub(super) fn has_running(&self, now: Instant) -> bool {
        self.running(now).next().is_some()
    }

    /// For each server: the keys of a lease that still runs there, and the greatest length of all
    /// such leases.
    pub(super) fn longest_running<S: Ord>(
        &self,
        now: Instant,
        server_of: impl Fn(&LockKeys) -> S,
    ) -> Vec<(Arc<LockKeys>, Duration)> {
        let mut by_server = BTreeMap::<S, Vec<&LoggedLease>>::new();
        for lease in self.running(now) {
            by_server.entry(server_of(&lease.keys)).or_default().push(lease);
        }
        let longest =
            by_server.into_values().filter_map(|all| greatest(all.into_iter().cloned(), now));
        longest.map(|it| (it.keys, it.length)).collect()
    }

    /// The leases that have a holder in this process and end after `time`, the oldest first.
    pub(super) fn held_after(&self, time: Instant) -> Vec<Arc<Lease>> {
        let mut running: Vec<_> = self.leases.values().filter(|it| time < it.end).collect();
        sort::by_key(&mut running, |it| it.number);
        running.into_iter().filter_map(|it| it.holder.lease()).collect()
    }

    /// The writes that the server must have. `None` if a dropped lease still runs, and no newer one
    /// can stand for it.
    pub(super) fn past_writes(&self, now: Instant) -> Option<Vec<PastWrite>> {
        let mut running: Vec<_> = self.leases.iter().filter(|(_, it)| now < it.end).collect();
        if running.is_empty() && self.dropped.as_ref().is_some_and(|it| now < it.end) {
            return None;
        }
        sort::by_key(&mut running, |(_, it)| Reverse(it.number));
        running.truncate(REPORTED_LEASES);
        let last_grant = self.last_grant.iter().map(|(id, lease)| (id, lease));
        let write = |((_, token), it): (&HolderId, &LoggedLease)| PastWrite {
            keys: it.keys.clone(),
            token: token.clone(),
            fence: it.fence,
            // The next holder may give the record the short retention.
            has_record: now < it.end + it.keys.fence_retention.min(SHORT_RETENTION) * 9 / 10,
            left: now.until(it.extended_to),
            server_end_ms: it.server_end_ms,
        };
        Some(running.into_iter().chain(last_grant).map(write).collect())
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
        let fence = Some(Fence(number as u64));
        let lease = Arc::new(Lease::new(keys, "token".into(), "".into(), fence, state));
        log.on_grant(&lease, START);
        lease
    }

    #[test]
    fn missing_record_of_a_released_grant_counts_for_less_than_a_minute() {
        let mut log = WriteLog::default();
        let lease = grant(&mut log, 1, MINUTE * 60);
        log.on_end(&lease.keys.lock, &lease.token, START);
        assert!(log.longest_running(START, |_| ()).is_empty());
        let counts =
            |now| log.past_writes(now).unwrap().iter().map(|it| it.has_record).collect::<Vec<_>>();
        assert_eq!(counts(START + MINUTE / 2), [true]);
        assert_eq!(counts(START + MINUTE), [false]);
    }

    #[test]
    fn leaked_leases_take_bounded_memory_and_a_dropped_one_is_doubted() {
        let mut log = WriteLog::default();
        grant(&mut log, 0, MINUTE * 10);
        (1..5 * KEPT_LEASES).for_each(|number| drop(grant(&mut log, number, MINUTE)));
        assert!(log.leases.len() < 2 * KEPT_LEASES);
        assert_eq!(log.past_writes(START).unwrap().len(), REPORTED_LEASES + 1);
        assert!(log.past_writes(START + MINUTE * 2).is_none());
        assert_eq!(log.longest_running(START + MINUTE * 2, |_| ())[0].1, MINUTE * 10);
        assert!(log.past_writes(START + MINUTE * 10).is_some());
    }
}
