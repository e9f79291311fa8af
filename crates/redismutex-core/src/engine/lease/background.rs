//! The schedule of the background: renewals and late releases.

use super::Lease;
use crate::Instant;
use crate::engine::sync::lock;
use crate::machine::PendingRelease;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

/// One thing to do.
#[derive(Clone)]
pub(crate) enum Job {
    Renew(Arc<Lease>),
    /// In a box: the job of every guard has room for it.
    Release(Box<PendingRelease>),
}

/// The list of things to do of one mutex. [`Watchdog`](crate::engine::Watchdog) does them.
#[derive(Default)]
pub struct Background(Mutex<State>);

#[derive(Default)]
struct State {
    /// In the order in which they are due; renewals before releases.
    jobs: BTreeMap<(Instant, u64), Job>,
    /// When each renewal is due, by its id.
    due: BTreeMap<u64, Instant>,
    last_id: u64,
    /// Releases that are listed or under way.
    owed: usize,
    /// When the watchdog wakes by itself; `None` while it is awake.
    sleeps_until: Option<Instant>,
    /// When to look after releases that callers have sent.
    look_at: Option<Instant>,
    waker: Option<Waker>,
    closing: bool,
    /// Releases that were given up: the server has forgotten them by itself.
    given_up: u64,
}

impl State {
    fn insert(&mut self, due: Instant, id: u64, job: Job) -> Option<Waker> {
        self.jobs.insert((due, id), job);
        self.wake_for(due)
    }

    /// The waker of the watchdog, if it would sleep past `due`.
    fn wake_for(&mut self, due: Instant) -> Option<Waker> {
        if self.sleeps_until.is_some_and(|until| due < until) {
            self.sleeps_until = None;
            return self.waker.clone();
        }
        None
    }

    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

fn wake(waker: Option<Waker>) {
    waker.into_iter().for_each(Waker::wake);
}

impl Background {
    /// Renews a lease from `due` on, until [`forget`](Self::forget) is called with the id.
    pub(crate) fn renew(&self, lease: Arc<Lease>, due: Instant) -> u64 {
        let mut state = lock(&self.0);
        let id = state.new_id();
        state.due.insert(id, due);
        let waker = state.insert(due, id, Job::Renew(lease));
        drop(state);
        wake(waker);
        id
    }

    /// No longer renews a lease.
    pub(crate) fn forget(&self, id: u64) {
        let mut state = lock(&self.0);
        let job = state.due.remove(&id).and_then(|due| state.jobs.remove(&(due, id)));
        drop(state);
        drop(job);
    }

    /// Releases a lock: retries until the server confirms it, or until the lease must have expired
    /// there.
    pub fn give_back(&self, pending: PendingRelease, when: Instant) {
        let mut state = lock(&self.0);
        state.owed += 1;
        let id = state.new_id();
        let waker = state.insert(when, id, Job::Release(pending.into()));
        drop(state);
        wake(waker);
    }

    /// A release was sent already. Its id, for [`again`](Self::again).
    pub(crate) fn owe(&self) -> u64 {
        let mut state = lock(&self.0);
        state.owed += 1;
        state.new_id()
    }

    /// Has the watchdog check the requests that callers have left to it, at `when`.
    pub(crate) fn look_at(&self, when: Instant) {
        let mut state = lock(&self.0);
        let when = *state.look_at.get_or_insert(when);
        let waker = state.wake_for(when);
        drop(state);
        wake(waker);
    }

    /// Has the watchdog check the requests that callers have left to it, now.
    pub fn look_now(&self) {
        let mut state = lock(&self.0);
        state.look_at = Some(Instant(0));
        let waker = state.wake_for(Instant(0));
        drop(state);
        wake(waker);
    }

    /// These leases are renewed at once.
    pub(crate) fn renew_now(&self, concerns: impl Fn(&Lease) -> bool) {
        let mut state = lock(&self.0);
        let State { jobs, due, .. } = &mut *state;
        let renewals = |(key, job): (&(Instant, u64), &Job)| match job {
            Job::Renew(lease) => concerns(lease).then_some(*key),
            Job::Release(_) => None,
        };
        for key in jobs.iter().filter_map(renewals).collect::<Vec<_>>() {
            if let Some(job) = jobs.remove(&key) {
                let now = (Instant(0), key.1);
                due.insert(key.1, now.0);
                jobs.insert(now, job);
            }
        }
        let waker = if jobs.is_empty() { None } else { state.wake_for(Instant(0)) };
        drop(state);
        wake(waker);
    }

    /// Whether there is no job.
    pub fn is_idle(&self) -> bool {
        let state = lock(&self.0);
        state.jobs.is_empty() && state.owed == 0
    }

    /// How many releases are owed.
    pub fn owed(&self) -> usize {
        lock(&self.0).owed
    }

    /// How many releases were given up because the server had forgotten the lock by itself.
    pub fn given_up(&self) -> u64 {
        lock(&self.0).given_up
    }

    /// The mutex was dropped: the watchdog ends after the last release.
    pub fn close(&self) {
        let mut state = lock(&self.0);
        state.closing = true;
        state.sleeps_until = None;
        let waker = state.waker.clone();
        drop(state);
        wake(waker);
    }

    pub(crate) fn is_over(&self) -> bool {
        let state = lock(&self.0);
        state.closing && state.owed == 0
    }

    /// Puts a job back: a release, or a renewal whose guard still lives. For the watchdog, which
    /// looks before it sleeps.
    pub(crate) fn again(&self, id: u64, job: Job, when: Instant) {
        let mut state = lock(&self.0);
        let State { jobs, due, .. } = &mut *state;
        let mut listed = None;
        if let Job::Renew(_) = job {
            let Some(due) = due.get_mut(&id) else { return };
            // Another request for the same lease may have listed it already.
            listed = jobs.remove(&(std::mem::replace(due, when), id));
        }
        jobs.insert((when, id), job);
        drop(state);
        drop(listed);
    }

    /// A release is done, or was given up because the server has forgotten the lock by itself.
    pub(crate) fn released(&self, given_up: bool) {
        let mut state = lock(&self.0);
        state.owed -= 1;
        state.given_up += u64::from(given_up);
    }

    /// The jobs that are due, `most` at once, with the renewals that are due so soon that they may
    /// as well go along.
    pub(crate) fn take_due(&self, now: Instant, most: usize) -> Vec<(u64, Job)> {
        let mut state = lock(&self.0);
        state.look_at = state.look_at.filter(|when| *when > now);
        let mut jobs = Vec::new();
        while let Some(entry) = state.jobs.first_entry() {
            let soon = match entry.get() {
                Job::Renew(lease) if !jobs.is_empty() => lease.expiry() / 10,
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

    /// When the next job is due. Notes that the watchdog sleeps until then, or `at_most`. Without
    /// room for another request it waits for replies, not for jobs.
    pub(crate) fn sleep(&self, waker: &Waker, at_most: Instant, has_room: bool) -> Instant {
        let mut state = lock(&self.0);
        let next = state.jobs.first_key_value().filter(|_| has_room);
        let next = next.map_or(Instant::NEVER, |(&(due, _), _)| due);
        let until = next.min(at_most).min(state.look_at.unwrap_or(Instant::NEVER));
        match &mut state.waker {
            Some(known) => known.clone_from(waker),
            None => state.waker = Some(waker.clone()),
        }
        state.sleeps_until = Some(until);
        until
    }
}
