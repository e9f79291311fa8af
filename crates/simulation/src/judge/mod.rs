//! The judge checks the promises, using true time and read-only access to the `World`. It shares
//! only the parsers of queue entries and messages with the code under test.
//!
//! It checks at every step:
//!
//! - **P1, P2**: a valid mutex is the only valid guard of its key, and the permits of the valid
//!   shares are within the limit of each. While a guard is valid, to its last nanosecond, the
//!   server's record names it. No expired guard is returned.
//! - **P3, P4, P9**: in calm weather nothing is lost; a loss is reported within a millisecond of
//!   the deadline; `max_hold` ends every renewal.
//! - **P5**: a wait ends within its block time and 4 s, or 15 s if messages may be delayed, which
//!   is the cap of a call whose steps are answered. To these come the pauses of its process and,
//!   with late executors, a second for each of eight turns (else one in all). The block time begins
//!   anew after the wait at a young server, twice at most, and with the default wait after a pause,
//!   for up to one horizon. A process begins at most 7 connections within a second in which no new
//!   fault happens. While a lock is awaited or held, each server gets at most 20 requests and one
//!   more in each *interval*: the shortest lease or `delay` requested for that lock, or
//!   `longest_lease`. A young server gets four more in each second. A prover reads the primary's
//!   status at most 40 times for each failover, on average. In *vanishing*, today's scripts grant
//!   no lock to a subscribed waiter later than 2.2 s and eight messages after its block time, by
//!   true time. With P10, that bounds the wait behind a vanished host.
//! - **P7**: a lock reported as released was released; one reported as lost within its lease was
//!   gone.
//! - **P8**: every fence is greater than all before, in the order in which the server gave them.
//!   Under a denial, a guard lacks its fence only if that denial is of `TIME`.
//! - **P10**: while a connected, running process waits, no lock is free for longer than *the
//!   longest lease + the stagger of the longest queue* (0.2 s for each of the first four places,
//!   0.5 s for each further one; 60 s at most), 1 % of drift, two messages and 3 s. Calm: eight
//!   messages. Deadly, for the first live waiter: 1.3 s, 1 % of the lease and eight messages,
//!   which count from the end of the lease if a plain DEL has freed the lock. No
//!   waiter is blocked by its own lock. After a proof, the primary reports no pause but the rest of
//!   its predecessor's, or the wait after its own start; in a cluster, only a fixed scene checks
//!   this. Where the server keeps its data, the same bounds hold for a first waiter that fits
//!   beside the holders (calm: as deadly), and no script of a share leaves such a waiter in the
//!   queue, unless the clock was set back.
//!   Without `acknowledged_by`, no pause begins at a server that has neither restarted nor failed
//!   over, apart from the recorded wait at its first start. Behind one address, locks stop only
//!   after a primary was cut off or replaced (see `gaps.rs`).
//! - **P11**: no living waiter was before the one that gets a lock, and no dead one gets it. For
//!   today's scripts, a waiter is dead once it is overdue. Not checked once a process was refused
//!   the queue (NOPERM): then it polls.
//! - **P14**: as long as nothing has gone wrong, a holder that has been renewed six times has the
//!   vote of every server.
//! - **P12, P13**: a lock that goes to an acquisition which has ended is released; when all have
//!   finished, no mailbox, job, task or entry of the living is left; after the last expiry the
//!   keyspace is empty.
//! - **P17**: once the faults have stopped, an old process locks within two `reply_timeout`s of a
//!   new one, and an idle one with its first call (see `recovery.rs`).
//!
//! `overload.rs` adds bounds to P3, P5 and P17 for the scenes with a crowd of callers.

mod confirmations;
mod cost;
mod denials;
mod excuses;
mod flights;
mod gaps;
mod grants;
mod guard;
mod holders;
mod leftovers;
mod overdue;
mod overload;
mod pauses;
mod recovery;
mod shares;
mod timed;
mod unequal;
mod waits;

pub(crate) use confirmations::ONE_DEAD_HOST;
pub use gaps::Gap;
pub(crate) use gaps::NO_NEEDLESS_STOP;
pub(crate) use guard::Guard;
pub(crate) use pauses::NO_NEEDLESS_PAUSE;
pub(crate) use recovery::ProbeKind;
pub(crate) use timed::TimedState;

use crate::plan::{Condition, FaultMix, Plan};
use crate::tally::Tally;
use crate::time::{MILLISECOND, Nanos, nanos};
use crate::world::World;
use crate::world::event_queue::EventQueue;
use cost::RequestBudget;
use flights::Flights;
use holders::TrackedGuard;
use redismutex_core::protocol::{LockKeys, Waiter};
use redismutex_testkit::Members;
use shares::is_holder;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use waits::TrackedWait;

/// What the judge last saw of one lock on the server.
#[derive(Default)]
struct ObservedLock {
    /// The last fence issued.
    fence: u64,
    /// The expiry of the lock record by the server's clock; `None` if the lock is free.
    until_ms: Option<u64>,
    free_since: Nanos,
    /// If a plain DEL has freed the lock, the time at which its lease would have ended.
    deleted_lease_end: Option<Nanos>,
    /// The first live waiter, and the time from which it fits beside the holders.
    room: Option<(Vec<u8>, Nanos)>,
}

pub(crate) enum ScheduledCheck {
    /// Checks a guard around its deadline.
    Audit { holder: u64 },
    /// Checks that a finished acquisition has released its lock.
    Orphan { key: usize, token: Arc<str>, from: Nanos },
}

/// Watches a run and records the first promise that it breaks.
#[derive(Default)]
pub(crate) struct Judge {
    records: Vec<ObservedLock>,
    holders: BTreeMap<u64, TrackedGuard>,
    waits: BTreeMap<u64, TrackedWait>,
    /// Finished acquisitions: the process, the end time, and the time when cleanup stops.
    ended: HashMap<Arc<str>, (usize, Nanos, Nanos)>,
    /// For each acquisition that was granted the lock after it had ended, the time of the last such
    /// grant.
    landed: HashMap<Arc<str>, Nanos>,
    /// In `FaultMix::Vanishing`, when the block time of each acquisition ends.
    block_time_ends: HashMap<Arc<str>, overdue::BlockTime>,
    /// Tokens that are exempt from the checks for leftovers.
    late: HashSet<Arc<str>>,
    /// Tokens whose release the server has executed.
    released_tokens: HashSet<Vec<u8>>,
    /// The greatest queue length so far, including dead waiters.
    longest_queue: usize,
    /// Whether the server keeps its data. Otherwise its records are not checked.
    keeps_data: bool,
    /// Whether mutual exclusion is promised.
    is_exclusive: bool,
    /// Whether a process has fallen back to `Script::LockOnly`, which ignores the queue's order.
    is_unordered: bool,
    /// Whether the run promises that a live holder restores a lock that the server has forgotten.
    restores_locks: bool,
    excuses: excuses::Excuses,
    gaps: gaps::Gaps,
    unequal: unequal::UnequalLeases,
    denials: denials::DenialExcuses,
    cost: RequestBudget,
    crowd: overload::CrowdCalls,
    recovery: recovery::Recovery,
    flights: Flights,
    /// The last state of each timed lock, by its owner token.
    timed: HashMap<Arc<str>, TimedState>,
    /// The times of each process's connection attempts within the last second.
    dials: HashMap<usize, VecDeque<Nanos>>,
    /// `World::disruptions` at the last connection attempt.
    disruptions: u64,
    /// `Tally::crashes` when the guards and waits of dead processes were last removed.
    crashes: u64,
    pub(crate) checks: EventQueue<ScheduledCheck>,
    /// The figures that only the judge measures.
    pub(crate) tally: Tally,
    /// The first broken promise.
    pub(crate) verdict: Option<String>,
}

impl Judge {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            records: (0..plan.all_keys()).map(|_| ObservedLock::default()).collect(),
            keeps_data: plan.fault_mix != FaultMix::Forgetful && !plan.fault_mix.forgets_grants(),
            is_exclusive: plan.fault_mix != FaultMix::Forgetful,
            // The servers' clocks must agree, because a restore compares fences, which are
            // timestamps.
            restores_locks: plan.fault_mix.forgets_grants()
                && plan.fault_mix != FaultMix::Quorum
                && !plan.has_clocks_apart
                // If replicas must acknowledge leases, even a live holder can lose its lease.
                && plan.acknowledged_by == 0
                && plan.without.is_none_or(|it| it == Condition::FormerPrimaryHasSynced),
            ..Self::default()
        }
    }

    /// The name of the mutual exclusion promise in this run: P1, or P15 across failovers.
    fn exclusion_promise(plan: &Plan) -> &'static str {
        match plan.fault_mix {
            FaultMix::Failovers | FaultMix::Restarts | FaultMix::Slots => {
                "P15 (one at a time, across failovers)"
            }
            _ => "P1 (one at a time)",
        }
    }

    /// Records a broken promise. Only the first one becomes the verdict.
    pub(crate) fn report(&mut self, world: &World, promise: &'static str, text: &str) {
        world.note(|_| format!("!! {promise}: {text}"));
        let verdict = || format!("{promise} broken at {} ms: {text}", world.now / MILLISECOND);
        self.verdict.get_or_insert_with(verdict);
    }

    fn schedule(&mut self, world: &World, when: Nanos, check: ScheduledCheck) {
        self.checks.add(when.max(world.now), world.unique(), check);
    }

    pub(crate) fn check(&mut self, world: &World, check: ScheduledCheck) {
        match check {
            ScheduledCheck::Audit { holder } => self.audit(world, holder),
            ScheduledCheck::Orphan { key, token, from } => {
                self.check_orphan(world, key, &token, from);
            }
        }
    }

    pub(crate) fn after_event(&mut self, world: &World) {
        if std::mem::replace(&mut self.crashes, world.tally.crashes) != world.tally.crashes {
            self.holders.retain(|_, holder| world.processes[holder.process].is_alive);
            self.waits.retain(|_, wait| world.processes[wait.process].is_alive);
        }
        self.update_excuses(world);
        self.update_gaps(world);
        self.update_unequal_leases(world);
        self.update_denial_excuses(world);
        self.check_causes_of_pauses(world);
        if world.plan.fault_mix == FaultMix::Calm && world.tally.losses > 0 {
            self.report(world, "P3 (a renewed lease lasts)", "a lock was lost without any fault");
        }
    }
}

fn seconds(time: Nanos) -> String {
    format!("{:.3} s", time as f64 / 1e9)
}

/// Parses the queue, and pairs each waiter with whether the server would consider it alive.
fn waiters(world: &World, queue: &Members, seen: &Members) -> impl Iterator<Item = (Waiter, bool)> {
    let now_ms = world.server().script_us(world.now) / 1000;
    let is_alive = move |entry: &[u8], waiter: &Waiter| match &waiter.channel {
        Some(channel) => world.server().machine.listeners(channel.as_bytes()) > 0,
        None => seen.iter().any(|(until, other)| **other == *entry && *until > now_ms as f64),
    };
    let read = move |(ticket, entry): &(f64, Rc<[u8]>)| {
        let waiter = Waiter::parse(entry)?;
        let is_skipped = overdue::is_overdue(world, &waiter, *ticket);
        let is_alive = is_alive(entry, &waiter) && !is_skipped;
        Some((waiter, is_alive))
    };
    queue.iter().filter_map(read)
}

fn holder_of(world: &World, keys: &LockKeys) -> Option<Vec<u8>> {
    world.server().machine.peek(keys.lock.as_bytes()).map(|(holder, _)| holder)
}

/// The longest one-way delay of a message, apart from stalls.
fn one_way(world: &World) -> Nanos {
    nanos(world.plan.latency) * 61
}
