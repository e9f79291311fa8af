//! The watchdog's schedule of renewals, fills and pending releases.

use super::Lease;
use crate::Instant;
use crate::machine::PendingRelease;
use crate::protocol::Key;
use crate::sync::{Mutex, MutexGuard, lock, may_wake, rank, replace_waker};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

/// Work that the watchdog does at a scheduled time.
#[derive(Clone)]
pub(crate) enum Job {
    /// Renews a lease, or its stand-in once it has run out.
    Renew(Arc<Lease>),
    /// Fills the missing votes of a lock that has been looked after since this time.
    Fill(Arc<Lease>, Instant),
    /// Boxed to keep the more common `Renew` jobs small.
    Release(Box<PendingRelease>),
}

/// The leases that [`JobSchedule::renew_now`] renews.
#[derive(Clone, Copy)]
pub(crate) enum LeaseSelection {
    All,
    InSlot(u16),
}

impl LeaseSelection {
    fn includes(self, lease: &Lease) -> bool {
        match self {
            Self::All => true,
            Self::InSlot(slot) => lease.keys.slot() == slot,
        }
    }
}

/// The jobs of one mutex, which the [`Watchdog`](crate::engine::Watchdog) runs.
#[derive(Default)]
pub struct JobSchedule(Mutex<ScheduleState, { rank::ABOVE_LEAF }>);

#[derive(Default)]
struct ScheduleState {
    /// Ordered by due time, then by id.
    jobs: BTreeMap<(Instant, u64), Job>,
    /// The due time of each renewal or fill by its id, to find it in `jobs`.
    due: BTreeMap<u64, Instant>,
    last_id: u64,
    pending_releases: usize,
    /// How many of those there are for each lock and owner token that may be used again.
    reusable: BTreeMap<(Key, Arc<str>), usize>,
    /// When the watchdog's timer fires; `None` while the watchdog runs.
    sleeps_until: Option<Instant>,
    /// When to check the releases that callers sent without awaiting the reply.
    check_at: Option<Instant>,
    waker: Option<Waker>,
    closing: bool,
    /// Until when a caller waits for all releases.
    flushes_until: Option<Instant>,
    /// How many releases were given up without a confirmation.
    given_up: u64,
}

impl ScheduleState {
    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Counts a release, and returns the id of its job.
    fn add_release(&mut self, pending: &PendingRelease) -> u64 {
        self.pending_releases += 1;
        if pending.may_reuse_token {
            let holder = (pending.keys.lock.clone(), pending.token.clone());
            *self.reusable.entry(holder).or_default() += 1;
        }
        self.new_id()
    }
}

/// Unlocks the schedule, and wakes the watchdog if it would sleep past `due`.
fn unlock_and_wake(mut state: MutexGuard<'_, ScheduleState>, due: Instant) {
    let waker = state.sleeps_until.take_if(|until| due < *until).and_then(|_| state.waker.clone());
    drop(state);
    may_wake();
    waker.into_iter().for_each(Waker::wake);
}

impl JobSchedule {
    /// Schedules a renewal or a fill, and returns the id that cancels it.
    pub(crate) fn schedule(&self, job: Job, due: Instant) -> u64 {
        let mut state = lock(&self.0);
        let id = state.new_id();
        state.due.insert(id, due);
        state.jobs.insert((due, id), job);
        unlock_and_wake(state, due);
        id
    }

    pub(crate) fn cancel(&self, id: u64) {
        let mut state = lock(&self.0);
        let job = state.due.remove(&id).and_then(|due| state.jobs.remove(&(due, id)));
        drop(state);
        drop(job);
    }

    /// Schedules a release, which is retried until the server confirms it or the lease has expired.
    pub fn schedule_release(&self, pending: PendingRelease, when: Instant) {
        let mut state = lock(&self.0);
        let id = state.add_release(&pending);
        state.jobs.insert((when, id), Job::Release(pending.into()));
        unlock_and_wake(state, when);
    }

    /// Counts a release that a caller has sent, and returns a job id for its retries.
    pub(crate) fn track_release(&self, pending: &PendingRelease) -> u64 {
        lock(&self.0).add_release(pending)
    }

    /// Whether a release of this lock is scheduled or in flight for a token that may be reused.
    pub(crate) fn is_releasing(&self, key: &Key, token: &Arc<str>) -> bool {
        lock(&self.0).reusable.contains_key(&(key.clone(), token.clone()))
    }

    /// Makes the watchdog check, at `when`, the requests whose reply no caller awaits.
    pub(crate) fn check_at(&self, when: Instant) {
        let mut state = lock(&self.0);
        let when = *state.check_at.get_or_insert(when);
        unlock_and_wake(state, when);
    }

    /// Makes the watchdog check now the requests whose reply no caller awaits.
    pub fn check_now(&self) {
        let mut state = lock(&self.0);
        state.check_at = Some(Instant(0));
        unlock_and_wake(state, Instant(0));
    }

    /// Lifts the limit on repeated releases, because a caller waits for all of them `until` then.
    pub fn flush_until(&self, until: Instant) {
        lock(&self.0).flushes_until = Some(until);
        self.hasten_futile_releases(|_| true);
    }

    /// Ends the long back-off of the futile releases that a caller waits for, because the server
    /// may accept them by now. `is_awaited` runs under the mutex, so it may only compare.
    pub(crate) fn hasten_futile_releases(&self, is_awaited: impl Fn(&PendingRelease) -> bool) {
        let mut state = lock(&self.0);
        let hastened = |(key, job): (&(Instant, u64), &Job)| match job {
            Job::Release(it) => (it.futile_tries > 0 && is_awaited(it)).then_some(*key),
            Job::Renew(_) | Job::Fill(..) => None,
        };
        for (due, id) in state.jobs.iter().filter_map(hastened).collect::<Vec<_>>() {
            if let Some(job) = state.jobs.remove(&(due, id)) {
                state.jobs.insert((Instant(0), id), job);
            }
        }
        drop(state);
        self.check_now();
    }

    /// Whether a caller waits for all releases, or the mutex is dropped and has only those left.
    pub(crate) fn is_flushing(&self, now: Instant) -> bool {
        let state = lock(&self.0);
        state.closing || state.flushes_until.is_some_and(|until| now < until)
    }

    pub(crate) fn renew_now(&self, selection: LeaseSelection) {
        let mut state = lock(&self.0);
        let ScheduleState { jobs, due, .. } = &mut *state;
        let renewals = |(key, job): (&(Instant, u64), &Job)| match job {
            Job::Renew(lease) => selection.includes(lease).then_some(*key),
            Job::Fill(..) | Job::Release(_) => None,
        };
        for key in jobs.iter().filter_map(renewals).collect::<Vec<_>>() {
            if let Some(job) = jobs.remove(&key) {
                let now = (Instant(0), key.1);
                due.insert(key.1, now.0);
                jobs.insert(now, job);
            }
        }
        if !jobs.is_empty() {
            unlock_and_wake(state, Instant(0));
        }
    }

    /// Whether there is no job.
    pub fn is_idle(&self) -> bool {
        let state = lock(&self.0);
        state.jobs.is_empty() && state.pending_releases == 0
    }

    /// How many releases are scheduled or in flight.
    pub fn pending_releases(&self) -> usize {
        lock(&self.0).pending_releases
    }

    /// How many releases ended without a confirmation.
    pub fn given_up(&self) -> u64 {
        lock(&self.0).given_up
    }

    /// Returns [`Self::given_up`], and counts from zero again.
    pub fn take_given_up(&self) -> u64 {
        std::mem::take(&mut lock(&self.0).given_up)
    }

    /// Stops the watchdog after the last release. Called when the mutex is dropped.
    pub fn close(&self) {
        lock(&self.0).closing = true;
        // A wake-up alone would be lost if the watchdog is about to store its first waker.
        self.check_now();
    }

    pub(crate) fn is_finished(&self) -> bool {
        let state = lock(&self.0);
        state.closing && state.pending_releases == 0
    }

    /// Schedules a job again, unless it has been cancelled. Only the watchdog calls this, so no
    /// wake-up is needed.
    pub(crate) fn reschedule(&self, id: u64, job: Job, when: Instant) {
        let mut state = lock(&self.0);
        let ScheduleState { jobs, due, .. } = &mut *state;
        let mut listed = None;
        if let Job::Renew(_) | Job::Fill(..) = job {
            let Some(due) = due.get_mut(&id) else { return };
            // A second request for the same lease may have rescheduled the job already.
            listed = jobs.remove(&(std::mem::replace(due, when), id));
        }
        jobs.insert((when, id), job);
        drop(state);
        drop(listed);
    }

    pub(crate) fn released(&self, pending: &PendingRelease, given_up: bool) {
        let mut state = lock(&self.0);
        state.pending_releases -= 1;
        if pending.may_reuse_token
            && let Entry::Occupied(mut count) =
                state.reusable.entry((pending.keys.lock.clone(), pending.token.clone()))
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        state.given_up += u64::from(given_up);
    }

    /// The leases whose renewals are due, and have not been taken.
    pub(crate) fn due_leases(&self, now: Instant) -> Vec<Arc<Lease>> {
        let lease = |(_, job): (_, &Job)| match job {
            Job::Renew(lease) => Some(lease.clone()),
            Job::Fill(..) | Job::Release(_) => None,
        };
        lock(&self.0).jobs.range(..=(now, u64::MAX)).filter_map(lease).collect()
    }

    /// Removes at most `most` due jobs. Renewals that are almost due are batched with them.
    pub(crate) fn take_due(&self, now: Instant, most: usize) -> Vec<(u64, Job)> {
        let mut state = lock(&self.0);
        state.check_at = state.check_at.filter(|when| *when > now);
        let mut jobs = Vec::new();
        while let Some(entry) = state.jobs.first_entry() {
            let soon = match entry.get() {
                Job::Renew(lease) if !jobs.is_empty() => lease.renewal_validity() / 10,
                _ => Duration::ZERO,
            };
            let &(due, id) = entry.key();
            if due > now + soon || jobs.len() == most {
                break;
            }
            jobs.push((id, entry.remove()));
        }
        jobs
    }

    /// Returns and records when the watchdog wakes: when the next job or check is due, but no later
    /// than `at_most`. Jobs are ignored unless the watchdog `has_room` for another request.
    pub(crate) fn sleep(&self, waker: &Waker, at_most: Instant, has_room: bool) -> Instant {
        let mut state = lock(&self.0);
        let next = if has_room { state.jobs.first_key_value() } else { None };
        let next = next.map_or(Instant::NEVER, |(&(due, _), _)| due);
        let until = next.min(at_most).min(state.check_at.unwrap_or(Instant::NEVER));
        let former = replace_waker(&mut state.waker, waker);
        state.sleeps_until = Some(until);
        drop(state);
        drop(former);
        until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flush_ends_the_back_off_of_futile_releases_only() {
        let schedule = JobSchedule::default();
        let now = Instant(1);
        let later = now + Duration::from_secs(30);
        for futile_tries in [0, 8] {
            let keys = crate::protocol::LockKeys::of(b"key").unwrap().into();
            let pending = PendingRelease::new(keys, "token".into(), Instant::NEVER);
            schedule.schedule_release(PendingRelease { futile_tries, ..pending }, later);
        }
        schedule.flush_until(later);
        let due = schedule.take_due(now, 2);
        assert!(matches!(&due[..], [(_, Job::Release(it))] if it.futile_tries == 8));
    }

    /// Another thread drops the mutex during the watchdog's first poll, when there is no waker yet.
    #[test]
    fn close_just_before_the_first_sleep_ends_only_that_sleep() {
        let schedule = JobSchedule::default();
        let now = Instant(1);
        let sleep = || schedule.sleep(Waker::noop(), Instant::NEVER, true);
        assert!(!schedule.is_finished());
        schedule.close();
        assert!(sleep() <= now, "nothing would wake the watchdog");
        assert!(schedule.take_due(now, 1).is_empty());
        assert!(schedule.is_finished());
        assert_eq!(sleep(), Instant::NEVER, "a watchdog that awaits replies would spin");
    }
}
