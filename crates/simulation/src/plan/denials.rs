//! The runs in which all servers deny a command or some keys, for good or again and again.
//!
//! One run in ten has a denial, on each topology whose servers may forget grants. All its processes
//! run today's scripts, and at least half of these runs have `always_pause`.
//!
//! In half of the runs with a denial, the denial is permanent. In the others it comes and goes, at
//! an interval of 0.3 to 10 s. The errors have the texts of Valkey 9.1.
//!
//! | the servers deny | the client |
//! |---|---|
//! | `TIME` | falls back to `lock_only.lua`, and gets no fence |
//! | the commands of sorted sets | falls back when it has to queue |
//! | every key that begins with `redismutex:` | falls back for each lock separately |
//! | `EVAL`, the era record, or `INFO` inside scripts | keeps the full scripts, which then obey no pause |

use super::{Fleet, Plan};
use crate::time::{Nanos, ms, nanos};
use redismutex_testkit::{Denial, Rng};

/// The [`Denial`] of all servers of a run, and its schedule.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Denials {
    pub(crate) denial: Denial,
    /// The denial is off for this long, then on for as long, and so on. `None`: it is always on.
    pub(crate) interval: Option<Nanos>,
}

impl Plan {
    pub(super) fn with_drawn_denials(self) -> Self {
        let is_drawn = match self.mutant {
            Some(mutant) => mutant.needs_denials(),
            // No other choice uses this prime.
            None => self.seed % 107 >= 96,
        };
        if !is_drawn || !self.fault_mix.forgets_grants() || self.without.is_some() {
            return self;
        }
        let mut rng = Rng::new(self.seed ^ 0xac1);
        let denial = *rng.pick(&Denial::ALL);
        let interval = rng.chance(0.5).then(|| nanos(rng.between(ms(300), ms(10_000))));
        let always_pauses = self.fleet.always_pauses || (!self.has_defaults() && rng.chance(0.5));
        Self {
            denials: Some(Denials { denial, interval }),
            fleet: Fleet { always_pauses, has_released_scripts: false, ..self.fleet },
            ..self
        }
    }

    /// Whether the servers deny something, at least for a while.
    pub fn has_denials(&self) -> bool {
        self.denials.is_some()
    }

    /// The [`Denial`] in force at the true time `now`. A passing one ends with the other faults.
    pub(crate) fn denial_at(&self, now: Nanos) -> Option<Denial> {
        let Denials { denial, interval } = self.denials?;
        let is_on = interval.is_none_or(|interval| now < self.length && now / interval % 2 == 1);
        is_on.then_some(denial)
    }
}
