//! The exceptions to P15 and P16 at servers that deny a command or a key.
//!
//! A process is *weakened* from a denied request until it reconnects. Only an acquisition that a
//! server may have forgotten is ever excused:
//!
//! | after | P15 is not promised if | P16 is not promised if |
//! |---|---|---|
//! | a failover | a process is weakened since | P15 is not, or the holder was weakened |
//! | a restart | it is always promised | the holder was weakened |
//!
//! The order of waiters is not checked after a fallback. In the recovery, the wait for a young
//! server counts as a failover pause.

use super::Judge;
use crate::plan::FaultMix;
use crate::world::World;
use crate::world::restarts::SurvivingData;
use redismutex_testkit::Denial;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

#[derive(Default)]
pub(super) struct DenialExcuses {
    /// How many of `World::restarts` the judge has seen.
    restarts: usize,
    /// `Tally::failovers` after the last event.
    failovers: u64,
    /// The process and the key of each owner token whose release has begun and not returned.
    pub(super) releasing: HashMap<Arc<str>, (usize, usize)>,
    /// The owner tokens that a server may have forgotten.
    forgotten: HashSet<Arc<str>>,
    /// The owner tokens of processes that were weakened while they waited or held.
    weakened: HashSet<Arc<str>>,
    /// The owner tokens to which P15 is promised only until a process is weakened.
    exposed: HashSet<Arc<str>>,
    /// The owner tokens to which P15 is not promised.
    unpaused: HashSet<Arc<str>>,
}

impl Judge {
    /// Whether a denial has taken the pause away that would protect this owner token.
    pub(super) fn lacks_pause(&self, token: &str) -> bool {
        self.denials.unpaused.contains(token)
    }

    /// Whether a denial may keep the holder from restoring a lock that the server has forgotten.
    pub(super) fn cannot_restore(&self, token: &str) -> bool {
        self.denials.forgotten.contains(token) && self.denials.weakened.contains(token)
    }

    /// Whether a grant of the engine may lack its fence.
    pub(super) fn may_lack_fence(world: &World) -> bool {
        world.plan.denials.is_some_and(|it| it.denial == Denial::Time)
    }

    pub(super) fn update_denial_excuses(&mut self, world: &World) {
        if !world.plan.has_denials() || world.plan.excuses_nothing {
            return;
        }
        let weakened = self.tokens_where(|process, _| world.is_weakened(process));
        self.denials.weakened.extend(weakened);
        self.note_failovers(world);
        self.note_restarts(world);

        if (0..world.processes.len()).any(|it| world.is_weakened(it)) {
            self.denials.unpaused.extend(self.denials.exposed.drain());
        }
    }

    fn note_failovers(&mut self, world: &World) {
        let failovers = world.tally.failovers;
        let tokens = if std::mem::replace(&mut self.denials.failovers, failovers) != failovers {
            self.tokens_at(world, world.primary)
        } else if world.is_failing_over {
            // A former primary grants until it is demoted, and its successor knows nothing of that.
            let is_former =
                |server: usize| server != world.primary && world.servers[server].is_primary();
            self.tokens_where(|process, _| {
                world.wires_of(process).into_iter().any(|it| is_former(world.wires[it].server))
            })
        } else {
            return;
        };
        self.denials.forgotten.extend(tokens.iter().cloned());
        self.denials.exposed.extend(tokens);
    }

    fn note_restarts(&mut self, world: &World) {
        let seen = std::mem::replace(&mut self.denials.restarts, world.restarts.len());
        for restart in world.restarts[seen..].iter().filter(|it| it.kept != SurvivingData::All) {
            let tokens = self.tokens_at(world, restart.server);
            self.denials.forgotten.extend(tokens);
        }
    }

    /// The owner tokens of the guards and waits whose locks the primary `server` stores.
    fn tokens_at(&self, world: &World, server: usize) -> Vec<Arc<str>> {
        let is_cluster = world.plan.fault_mix == FaultMix::Slots;
        self.tokens_where(|_, key| !is_cluster || world.owner_of(world.keys[key].slot()) == server)
    }

    /// The owner tokens of the guards, waits and releases whose process and key are selected.
    fn tokens_where(&self, is_selected: impl Fn(usize, usize) -> bool) -> Vec<Arc<str>> {
        let guards = self.holders.values().filter(|it| is_selected(it.process, it.key));
        let waits = self.waits.values().filter(|it| is_selected(it.process, it.key));
        let releases = self.denials.releasing.iter().filter(|(_, it)| is_selected(it.0, it.1));
        let tokens = guards.map(|it| it.guard.token()).chain(waits.map(|it| &it.token));
        tokens.chain(releases.map(|(token, _)| token)).cloned().collect()
    }
}
