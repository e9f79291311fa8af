//! Shrinks a failing run, so that its trace is short enough to read.

use crate::plan::Plan;
use crate::run::run;
use crate::time::SECOND;

/// Each step is tried with this many seeds, because a smaller plan produces different events.
const SEEDS_PER_STEP: u64 = 8;

/// Extracts the name of the broken promise, such as `P1`, from a failure message.
pub(crate) fn promise(verdict: &str) -> &str {
    verdict.split(' ').next().unwrap_or_default()
}

/// Returns a smaller plan that breaks the same promise, or `plan` if none is found.
pub fn shrink(plan: &Plan) -> Plan {
    let Some(verdict) = run(plan).verdict else { return plan.clone() };
    let is_broken =
        |plan: &Plan| run(plan).verdict.is_some_and(|it| promise(&it) == promise(&verdict));
    let mut smallest = plan.clone();
    let steps: [fn(Plan) -> Plan; 7] = [
        |plan| Plan { length: (plan.length / 2).max(SECOND), ..plan },
        |plan| Plan { workers: (plan.workers / 2).max(1), ..plan },
        |plan| Plan { processes: plan.processes - usize::from(plan.processes > 1), ..plan },
        |plan| Plan { keys: 1, ..plan },
        |plan| Plan { foreign_clients: 0, ..plan },
        |plan| Plan { late_turns: 0.0, ..plan },
        |plan| Plan { fault_interval: plan.fault_interval * 2, ..plan },
    ];
    loop {
        let before = format!("{smallest:?}");
        for step in steps {
            let smaller = step(smallest.clone());
            if format!("{smaller:?}") == format!("{smallest:?}") {
                continue;
            }
            let mut seeds =
                (0..SEEDS_PER_STEP).map(|by| Plan { seed: plan.seed + by, ..smaller.clone() });
            if let Some(found) = seeds.find(|plan| is_broken(plan)) {
                smallest = found;
            }
        }
        let is_endless = smallest.fault_interval > std::time::Duration::from_secs(60);
        if is_endless || format!("{smallest:?}") == before {
            return smallest;
        }
    }
}
