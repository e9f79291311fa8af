//! The judge: the promises, looked at from true time with the server's memory open. Shares no code
//! with what it judges but the reading of entries and messages.

mod beliefs;
mod cost;
mod grants;
mod leftovers;
mod waits;

use crate::plan::conditions::Condition;
use crate::plan::{Plan, Weather};
use crate::time::{MILLISECOND, Nanos};
use beliefs::Belief;
use cost::Cost;
use redismutex_core::protocol::LockKeys;
use std::collections::{BTreeMap, HashMap, HashSet};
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

pub(crate) struct Judge {
    pub(crate) keys: Vec<Arc<LockKeys>>,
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
    verdict: Option<String>,
}

impl Judge {
    pub(crate) fn new(plan: &Plan) -> Self {
        let named =
            |key| Arc::new(LockKeys::of(format!("key{key}").as_bytes()).expect("a good key"));
        Self {
            keys: (0..plan.keys).map(named).collect(),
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

    pub(crate) fn accuse(&mut self, now: Nanos, promise: &'static str, text: &str) {
        let verdict = || format!("{promise} broken at {} ms: {text}", now / MILLISECOND);
        self.verdict.get_or_insert_with(verdict);
    }
}

/// True time as people read it.
fn shown(time: Nanos) -> String {
    format!("{:.3} s", time as f64 / 1e9)
}
