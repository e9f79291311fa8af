//! The second holders that remain on a key with unequal leases, as `two-holders.md` names them.
//!
//! A lease of over 7 s is excused at a restart or a promotion if its holder runs the scripts of the
//! last release, which declare nothing. Without Sentinel, it is also excused if the server has lost
//! its declaration, or has had its hash for under 70 s.

use super::Judge;
use crate::plan::FaultMix;
use crate::time::{SECOND, nanos};
use crate::world::World;
use redismutex_core::DEFAULT_EXPIRY;
use redismutex_core::protocol::failover::LEASES;
use redismutex_core::protocol::failover::declaration::Family;
use std::collections::HashSet;
use std::sync::Arc;

const COMPLETE_AFTER_US: u64 = 70_000_000;

#[derive(Default)]
pub(super) struct UnequalLeases {
    /// The number of restarts and failovers after the last event.
    failures: u64,
    /// The primary's bound for each key after the last event, in seconds.
    bounds: Vec<u64>,
    pub(super) excused: HashSet<Arc<str>>,
}

fn stored_number(world: &World, field: &str) -> Option<u64> {
    let text = world.server().machine.peek_field(LEASES, field.as_bytes())?;
    String::from_utf8(text).ok()?.split(' ').next()?.parse().ok()
}

impl Judge {
    pub(super) fn update_unequal_leases(&mut self, world: &World) {
        if !world.plan.fleet.has_unequal_leases || world.plan.excuses_nothing {
            return;
        }
        let field = |key: usize| Family::of(world.keys[key].lock.as_bytes()).field();
        let bound = |key| stored_number(world, &field(key)).unwrap_or(0);
        let bounds: Vec<_> = (0..world.keys.len()).map(bound).collect();
        let before = std::mem::replace(&mut self.unequal.bounds, bounds.clone());
        let failures = world.tally.restarts + world.tally.failovers;
        if std::mem::replace(&mut self.unequal.failures, failures) == failures {
            return;
        }
        let has_sentinels =
            world.plan.fault_mix == FaultMix::Failovers && !world.plan.is_behind_address;
        let complete_from = stored_number(world, "born").map(|born| born + COMPLETE_AFTER_US);
        let is_complete = complete_from
            .is_some_and(|us| us < world.server().us(world.now.saturating_sub(SECOND)));
        let is_undeclared = |process: usize, key: usize| {
            let is_lost = !is_complete || before.get(key).is_some_and(|bound| bounds[key] < *bound);
            world.plan.runs_released_scripts(process) || (is_lost && !has_sentinels)
        };
        let guards = self.holders.values().filter(|it| {
            let end = world.processes[it.process].clock.when(it.guard.deadline());
            let is_long =
                it.guard.expiry() > Some(DEFAULT_EXPIRY) || end > world.now + nanos(DEFAULT_EXPIRY);
            is_long && is_undeclared(it.process, it.key)
        });
        let waits = self.waits.values();
        let waits =
            waits.filter(|it| it.expiry > DEFAULT_EXPIRY && is_undeclared(it.process, it.key));
        let tokens = guards.map(|it| it.guard.token()).chain(waits.map(|it| &it.token));
        self.unequal.excused.extend(tokens.cloned());
    }
}
