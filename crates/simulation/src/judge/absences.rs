//! The condition of P15 and P16 for a single server with the default settings: if the server comes
//! back with older data, a holder must be able to reach it during the short pause.
//!
//! The judge excuses a guard by what the world did to its process, never by what the process did.

use super::{Judge, ScheduledCheck};
use crate::plan::Condition;
use crate::time::{Nanos, SECOND};
use crate::world::World;
use std::collections::HashSet;
use std::sync::Arc;

/// The time after the server's start in which a holder's process must be undisturbed.
const WINDOW: std::ops::RangeInclusive<Nanos> = SECOND..=3 * SECOND;

#[derive(Default)]
pub(super) struct Absences {
    /// `Tally::restarts` after the last event.
    restarts: u64,
    /// The process and the owner token of each acquisition whose writes a restart may have lost.
    exposed: HashSet<(usize, Arc<str>)>,
    /// Those of them whose process was disturbed during a short pause.
    excused: HashSet<Arc<str>>,
}

impl Judge {
    /// Whether neither P15 nor P16 is promised to the guard with this owner token.
    pub(super) fn is_excused(&self, token: &str) -> bool {
        self.absences.excused.contains(token)
    }

    pub(super) fn note_absences(&mut self, world: &World) {
        let applies = world.plan.fleet.has_defaults && !world.plan.lacks(Condition::HolderReturns);
        let Some(restart) = world.last_restart.filter(|_| applies) else { return };
        if std::mem::replace(&mut self.absences.restarts, world.tally.restarts)
            != world.tally.restarts
        {
            self.schedule(world, restart.up_at + WINDOW.start(), ScheduledCheck::Absences);
            if restart.is_lossy {
                let guards = self.holders.values().map(|it| (it.process, it.guard.token().clone()));
                let waits = self.waits.values().map(|it| (it.process, it.token.clone()));
                self.absences.exposed.extend(guards.chain(waits));
            }
        }
        if restart.has_data && WINDOW.contains(&world.now.saturating_sub(restart.up_at)) {
            let Absences { exposed, excused, .. } = &mut self.absences;
            let absent = exposed.extract_if(|(process, _)| world.is_disturbed(*process));
            excused.extend(absent.map(|(_, token)| token));
        }
    }
}
