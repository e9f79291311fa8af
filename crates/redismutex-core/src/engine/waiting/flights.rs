//! Lets one caller act for all callers of a process that want the result of the same key.
//!
//! Otherwise each caller would fetch its own copy, and a server closes a subscribed connection
//! whose unsent replies exceed its output buffer limit.

use crate::machine::BlockTime;
use crate::protocol::{Fault, Key};
use crate::sync::{Mutex, lock, wake};
use crate::{Instant, Settings};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// The callers of each key. `L` is the lock that a leader may pass to a follower.
pub struct LocalFlights<L>(Mutex<BTreeMap<Key, LocalFlight<L>>>);

/// The callers of one key, by order of arrival.
struct LocalFlight<L> {
    callers: BTreeMap<u64, CallerState<L>>,
    leader: Option<u64>,
    /// The first invalidation since the leader began to lead.
    invalidated_at: Instant,
    /// Whether the last reply to a leader has reported a pause.
    is_paused: bool,
}

struct CallerState<L> {
    /// Leaves out the pauses of which a leader has told the caller.
    block_time: BlockTime,
    /// For how long the caller does not count a failover pause as block time.
    allowance: Duration,
    settings: Settings,
    /// Whether no role has been assigned yet.
    follows: bool,
    /// The role, until the caller has taken it.
    role: Option<Role<L>>,
    waker: Option<Waker>,
}

/// The outcome of `LocalCaller::role`.
pub enum Role<L> {
    /// This caller must get the result for all.
    Leader,
    /// The leader got this result.
    Served(Arc<[u8]>),
    /// The leader got the lock, and this caller must compute.
    Computing(L),
}

/// One caller's place among the local callers. If the leader is dropped, the newest caller leads.
pub struct LocalCaller<'a, L> {
    flights: &'a LocalFlights<L>,
    key: &'a Key,
    id: u64,
    /// Whether another caller was the leader when this one came.
    pub(crate) has_followed: bool,
}

impl<L> Default for LocalFlights<L> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<L> LocalFlights<L> {
    /// Adds a caller whose call began at `started`. It does not count a failover pause as block
    /// time for up to `allowance`.
    pub fn join<'a>(
        &'a self,
        key: &'a Key,
        started: Instant,
        settings: &Settings,
        allowance: Duration,
    ) -> LocalCaller<'a, L> {
        let mut flights = lock(&self.0);
        let flight = flights.entry(key.clone()).or_insert_with(|| LocalFlight {
            callers: BTreeMap::new(),
            leader: None,
            invalidated_at: Instant::NEVER,
            is_paused: false,
        });
        let id = flight.callers.last_key_value().map_or(0, |(id, _)| id + 1);
        let role = (*flight.leader.get_or_insert(id) == id).then_some(Role::Leader);
        let block_time = BlockTime::new(started, settings.wait);
        let settings = settings.clone();
        let follows = role.is_none();
        let caller = CallerState { block_time, allowance, settings, follows, role, waker: None };
        flight.callers.insert(id, caller);
        let leader = flight.leader.and_then(|id| flight.callers.get_mut(&id)?.waker.take());
        drop(flights);
        leader.into_iter().for_each(wake);
        LocalCaller { flights: self, key, id, has_followed: follows }
    }

    /// Keeps the current leader's result from the callers that begin after `now`.
    pub fn invalidate(&self, key: &Key, now: Instant) {
        if let Some(flight) = lock(&self.0).get_mut(key) {
            flight.invalidated_at = flight.invalidated_at.min(now);
        }
    }
}

impl<L> LocalFlight<L> {
    /// The callers that have no role yet, newest first.
    fn followers(&mut self) -> impl Iterator<Item = (&u64, &mut CallerState<L>)> {
        self.callers.iter_mut().rev().filter(|(_, it)| it.follows)
    }
}

impl<L> CallerState<L> {
    fn assign(&mut self, role: Role<L>) -> Option<Waker> {
        self.role = Some(role);
        self.follows = false;
        self.waker.take()
    }
}

impl<L> LocalCaller<'_, L> {
    fn with_flight<T>(&self, change: impl FnOnce(&mut LocalFlight<L>) -> T) -> T {
        change(lock(&self.flights.0).get_mut(self.key).expect("a flight outlives its callers"))
    }

    /// Waits until this caller has a role. It returns that only once.
    pub async fn role(&self) -> Role<L> {
        poll_fn(|cx| {
            // The former waker takes its place, and so is dropped after unlocking.
            let mut waker = Some(cx.waker().clone());
            self.with_flight(|flight| {
                let caller = flight.callers.get_mut(&self.id).expect("it is removed on drop");
                if caller.role.is_none() {
                    std::mem::swap(&mut caller.waker, &mut waker);
                }
                caller.role.take().map_or(Poll::Pending, Poll::Ready)
            })
        })
        .await
    }

    /// This caller's block time, without the pauses of which a leader has told it.
    pub(crate) fn block_time(&self) -> BlockTime {
        self.with_flight(|flight| flight.callers[&self.id].block_time)
    }

    /// Tells the followers of a `fault` that may be a pause. Each has an allowance of its own, so a
    /// new leader does not make it wait for longer.
    pub(crate) fn tell_pause(&self, now: Instant, fault: &Fault) {
        if fault.pause_left().is_none() {
            return;
        }
        self.with_flight(|flight| {
            flight.is_paused = true;
            for (_, follower) in flight.followers() {
                follower.block_time.on_pause(now, fault, follower.allowance);
            }
        });
    }

    /// Tells the followers that a request which was `sent` then has met no pause.
    pub(crate) fn tell_no_pause(&self, sent: Instant) {
        self.with_flight(|flight| {
            if std::mem::take(&mut flight.is_paused) {
                flight.followers().for_each(|(_, follower)| follower.block_time.resume(sent));
            }
        });
    }

    /// When the newest follower began. `waker` is woken when another one comes.
    pub(crate) fn newest_follower(&self, waker: Option<&Waker>) -> Option<Instant> {
        // The former waker takes its place, and so is dropped after unlocking.
        let mut waker = waker.cloned();
        self.with_flight(|flight| {
            std::mem::swap(&mut flight.callers.get_mut(&self.id)?.waker, &mut waker);
            flight.followers().next().map(|(_, newest)| newest.block_time.started)
        })
    }

    /// Gives `result` to the followers that began before `read_at`, when it was still current. A
    /// later caller may have invalidated it first.
    pub fn serve(&self, result: &Arc<[u8]>, read_at: Instant) {
        let wakers: Vec<_> = self.with_flight(|flight| {
            let current_until = read_at.min(flight.invalidated_at);
            let earlier =
                flight.followers().filter(|(_, it)| it.block_time.started < current_until);
            earlier.filter_map(|(_, it)| it.assign(Role::Served(result.clone()))).collect()
        });
        wakers.into_iter().for_each(wake);
    }

    /// Passes `held` to the newest follower, which has the most time left to compute. Returns it if
    /// no newer caller wants the lease that `settings` asked for.
    pub(crate) fn pass(&self, held: L, settings: &Settings) -> Option<L> {
        let terms = |it: &Settings| (it.expiry, it.max_hold, it.label.clone());
        let passed = self.with_flight(|flight| {
            let mut newer = flight.followers().take_while(|(id, _)| **id > self.id);
            match newer.find(|(_, it)| terms(&it.settings) == terms(settings)) {
                Some((_, newest)) => Ok(newest.assign(Role::Computing(held))),
                None => Err(held),
            }
        });
        passed.map(|waker| waker.into_iter().for_each(wake)).err()
    }
}

impl<L> Drop for LocalCaller<'_, L> {
    fn drop(&mut self) {
        let mut flights = lock(&self.flights.0);
        let Some(flight) = flights.get_mut(self.key) else { return };
        // The state may own a lock, whose release must not run while `flights` is locked.
        let state = flight.callers.remove(&self.id);
        let mut waker = None;
        if flight.leader == Some(self.id) {
            let next = flight.followers().next().map(|(id, it)| (*id, it.assign(Role::Leader)));
            (flight.leader, waker) = next.map_or((None, None), |(id, waker)| (Some(id), waker));
            flight.invalidated_at = Instant::NEVER;
        }
        if flight.callers.is_empty() {
            flights.remove(self.key);
        }
        drop(flights);
        drop(state);
        waker.into_iter().for_each(wake);
    }
}
