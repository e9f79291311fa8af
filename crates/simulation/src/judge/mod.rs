//! The judge checks the promises, using true time and read-only access to the `World`. It shares
//! only the parsers of queue entries and messages with the code under test.

mod cost;
mod grants;
mod guard;
mod holders;
mod leftovers;
mod waits;

pub(crate) use guard::Guard;

use crate::plan::Condition;
use crate::plan::{Plan, Weather};
use crate::tally::Tally;
use crate::time::{MILLISECOND, Nanos, nanos};
use crate::world::World;
use crate::world::event_queue::EventQueue;
use cost::Cost;
use holders::Holder;
use redismutex_core::protocol::{LockKeys, Waiter};
use redismutex_testkit::Members;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use waits::Wait;

#[derive(Default)]
struct Record {
    /// The last fence issued.
    fence: u64,
    /// The expiry of the lock record by the server's clock; `None` if the lock is free.
    until_ms: Option<u64>,
    free_since: Nanos,
}

/// A check that is scheduled for a later time.
pub(crate) enum Check {
    /// Checks a guard around its deadline.
    Audit { holder: u64 },
    /// Checks that a finished acquisition has released its lock.
    Orphan { key: usize, token: Arc<str>, from: Nanos },
}

pub(crate) struct Judge {
    records: Vec<Record>,
    holders: BTreeMap<u64, Holder>,
    waits: BTreeMap<u64, Wait>,
    /// Finished acquisitions: the process, the end time, and the time when cleanup stops.
    ended: HashMap<Arc<str>, (usize, Nanos, Nanos)>,
    /// The last time that the lock was granted to each finished acquisition.
    landed: HashMap<Arc<str>, Nanos>,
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
    /// Whether holders keep locks that a server has forgotten.
    restores_locks: bool,
    cost: Cost,
    /// The times of each process's connection attempts within the last second.
    dials: HashMap<usize, VecDeque<Nanos>>,
    /// `World::disruptions` at the last connection attempt.
    disruptions: u64,
    /// The number of crashed processes whose guards and waits have been removed.
    crashes: u64,
    pub(crate) checks: EventQueue<Check>,
    /// The figures that only the judge measures.
    pub(crate) tally: Tally,
    verdict: Option<String>,
}

impl Judge {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            records: (0..plan.keys).map(|_| Record::default()).collect(),
            holders: BTreeMap::new(),
            waits: BTreeMap::new(),
            ended: HashMap::new(),
            landed: HashMap::new(),
            late: HashSet::new(),
            released_tokens: HashSet::new(),
            longest_queue: 0,
            keeps_data: plan.weather != Weather::Forgetful && !plan.weather.forgets_grants(),
            is_exclusive: plan.weather != Weather::Forgetful,
            is_unordered: false,
            // Restoring needs agreeing clocks: it orders holders by fence, which is server time.
            restores_locks: plan.weather.forgets_grants()
                && plan.weather != Weather::Quorum
                && !plan.has_clocks_apart
                // If replicas must acknowledge leases, even a live holder can lose its lease.
                && plan.acknowledged_by == 0
                && plan.without.is_none_or(|it| it == Condition::FormerPrimaryHasSynced),
            cost: Cost::default(),
            dials: HashMap::new(),
            disruptions: 0,
            crashes: 0,
            checks: EventQueue::default(),
            tally: Tally::default(),
            verdict: None,
        }
    }

    /// The first broken promise.
    pub(crate) fn verdict(&self) -> Option<&str> {
        self.verdict.as_deref()
    }

    /// The name of mutual exclusion in this weather: P1, or P15 across failovers.
    fn exclusion_promise(plan: &Plan) -> &'static str {
        match plan.weather {
            Weather::Failovers | Weather::Restarts | Weather::Slots => {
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

    fn schedule(&mut self, world: &World, when: Nanos, check: Check) {
        self.checks.add(when.max(world.now), world.unique(), check);
    }

    pub(crate) fn check(&mut self, world: &World, check: Check) {
        match check {
            Check::Audit { holder } => self.audit(world, holder),
            Check::Orphan { key, token, from } => self.check_orphan(world, key, &token, from),
        }
    }

    pub(crate) fn after_event(&mut self, world: &World) {
        if std::mem::replace(&mut self.crashes, world.tally.crashes) != world.tally.crashes {
            self.holders.retain(|_, holder| world.processes[holder.process].is_alive);
            self.waits.retain(|_, wait| world.processes[wait.process].is_alive);
        }
        if world.plan.weather == Weather::Calm && world.tally.losses > 0 {
            self.report(world, "P3 (a renewed lease lasts)", "a lock was lost without any fault");
        }
    }
}

fn seconds(time: Nanos) -> String {
    format!("{:.3} s", time as f64 / 1e9)
}

/// The waiters, and whether each is alive.
fn waiters(world: &World, queue: &Members, seen: &Members) -> Vec<(Waiter, bool)> {
    let now_ms = world.server().script_us(world.now) / 1000;
    let is_alive = |entry: &[u8], waiter: &Waiter| match &waiter.channel {
        Some(channel) => world.server().machine.listeners(channel.as_bytes()) > 0,
        None => seen.iter().any(|(until, other)| **other == *entry && *until > now_ms as f64),
    };
    let read = |(_, entry): &(f64, Rc<[u8]>)| {
        let waiter = Waiter::parse(entry)?;
        let is_alive = is_alive(entry, &waiter);
        Some((waiter, is_alive))
    };
    queue.iter().filter_map(read).collect()
}

fn holder_of(world: &World, keys: &LockKeys) -> Option<Vec<u8>> {
    world.server().machine.peek(keys.lock.as_bytes()).map(|(holder, _)| holder)
}

/// The longest one-way delay of a message, apart from stalls.
fn one_way(world: &World) -> Nanos {
    nanos(world.plan.latency) * 61
}
