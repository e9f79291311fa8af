//! The judge: the promises, looked at from true time with the server's memory open. Shares no code
//! with what it judges but the reading of entries and messages.

mod beliefs;
mod cost;
mod grants;
mod guard;
mod leftovers;
mod waits;

pub(crate) use guard::Guard;

use crate::plan::Condition;
use crate::plan::{Plan, Weather};
use crate::tally::Tally;
use crate::time::{MILLISECOND, Nanos, nanos};
use crate::world::World;
use crate::world::agenda::Agenda;
use beliefs::Belief;
use cost::Cost;
use redismutex_core::protocol::{LockKeys, Waiter};
use redismutex_testkit::Members;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use waits::Wait;

/// What the judge remembers of one key.
#[derive(Default)]
struct Record {
    /// The fence that was given out last.
    fence: u64,
    /// Until which millisecond by the server's clock the lock record lives; `None`: there is none.
    until_ms: Option<u64>,
    /// Since when there is none.
    free_since: Nanos,
}

/// A check that is scheduled for a later time.
pub(crate) enum Check {
    /// A guard's lease is about to end.
    Audit { belief: u64 },
    /// A lock should have been released by now.
    Orphan { key: usize, token: Arc<str>, from: Nanos },
}

pub(crate) struct Judge {
    records: Vec<Record>,
    beliefs: BTreeMap<u64, Belief>,
    waits: BTreeMap<u64, Wait>,
    /// Acquisitions that have ended: their process, when they ended, and when the process stops to
    /// give back what they left.
    ended: HashMap<Arc<str>, (usize, Nanos, Nanos)>,
    /// When the lock last went to an acquisition that had ended.
    landed: HashMap<Arc<str>, Nanos>,
    /// Those of which a request came even later.
    late: HashSet<Arc<str>>,
    /// Tokens that have given the lock back.
    given_back: HashSet<Vec<u8>>,
    /// The most that have waited for one key, the dead included.
    longest_queue: usize,
    /// Whether the server keeps its data: else only fences and ends are promised.
    remembers: bool,
    /// Whether no two guards may be valid at once.
    is_exclusive: bool,
    /// A process was refused the queue, and asked for the lock alone: order is no longer promised.
    is_unordered: bool,
    /// Whether holders keep locks that a server has forgotten.
    survives: bool,
    cost: Cost,
    /// The times of each process's connection attempts within the last second.
    dials: HashMap<usize, VecDeque<Nanos>>,
    /// `World::disruptions` at the last connection attempt.
    disruptions: u64,
    /// The number of crashed processes whose guards and waits have been removed.
    crashes: u64,
    pub(crate) checks: Agenda<Check>,
    /// The figures that only the judge measures.
    pub(crate) tally: Tally,
    verdict: Option<String>,
}

impl Judge {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            records: (0..plan.keys).map(|_| Record::default()).collect(),
            beliefs: BTreeMap::new(),
            waits: BTreeMap::new(),
            ended: HashMap::new(),
            landed: HashMap::new(),
            late: HashSet::new(),
            given_back: HashSet::new(),
            longest_queue: 0,
            remembers: plan.weather != Weather::Forgetful && !plan.weather.forgets_grants(),
            is_exclusive: plan.weather != Weather::Forgetful,
            is_unordered: false,
            // Who was there first is told by the servers' clocks.
            survives: matches!(plan.weather, Weather::Failovers | Weather::Restarts | Weather::Slots)
                && !plan.has_clocks_apart
                // A lease that no replica acknowledges ends, whoever holds it.
                && plan.acknowledged_by == 0
                && plan.without.is_none_or(|it| it == Condition::FormerPrimaryHasSynced),
            cost: Cost::default(),
            dials: HashMap::new(),
            disruptions: 0,
            crashes: 0,
            checks: Agenda::default(),
            tally: Tally::default(),
            verdict: None,
        }
    }

    /// The first broken promise.
    pub(crate) fn verdict(&self) -> Option<&str> {
        self.verdict.as_deref()
    }

    /// The first promise, under the name that it has where servers forget grants.
    fn one_at_a_time(plan: &Plan) -> &'static str {
        match plan.weather {
            Weather::Failovers | Weather::Restarts | Weather::Slots => {
                "P15 (one at a time, across failovers)"
            }
            _ => "P1 (one at a time)",
        }
    }

    /// Records a broken promise.
    pub(crate) fn accuse(&mut self, world: &World, promise: &'static str, text: &str) {
        world.note(|_| format!("!! {promise}: {text}"));
        let verdict = || format!("{promise} broken at {} ms: {text}", world.now / MILLISECOND);
        self.verdict.get_or_insert_with(verdict);
    }

    fn at(&mut self, world: &World, when: Nanos, check: Check) {
        self.checks.add(when.max(world.now), world.unique(), check);
    }

    pub(crate) fn check(&mut self, world: &World, check: Check) {
        match check {
            Check::Audit { belief } => self.audit(world, belief),
            Check::Orphan { key, token, from } => self.find_orphan(world, key, &token, from),
        }
    }

    pub(crate) fn after_event(&mut self, world: &World) {
        if std::mem::replace(&mut self.crashes, world.tally.crashes) != world.tally.crashes {
            self.beliefs.retain(|_, belief| world.processes[belief.process].is_alive);
            self.waits.retain(|_, wait| world.processes[wait.process].is_alive);
        }
        if world.plan.weather == Weather::Calm && world.tally.losses > 0 {
            self.accuse(world, "P3 (a renewed lease lasts)", "a lock was lost without any fault");
        }
    }
}

/// True time as people read it.
fn shown(time: Nanos) -> String {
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

/// No message takes longer on its way, but for stalls.
fn one_way(world: &World) -> Nanos {
    nanos(world.plan.latency) * 61
}
