//! The plan of `FaultMix::Vanishing`.

use super::{FaultMix, Fleet, Plan};
use crate::time::{SECOND, ms};

impl Plan {
    /// Starts from a calm plan, with enough workers that a host vanishes with several waiters. In
    /// one run of three, every second process runs the scripts of the last release.
    pub(super) fn vanishing(self) -> Self {
        let has_released_scripts = self.seed % 3 == 2;
        Self {
            fault_mix: FaultMix::Vanishing,
            processes: self.processes.clamp(2, 4),
            workers: self.workers.clamp(6, 20),
            length: 30 * SECOND,
            fault_interval: self.fault_interval.clamp(ms(3_000), ms(6_000)),
            pollers: self.pollers.min(0.3),
            fleet: Fleet { has_released_scripts, ..Fleet::default() },
            ..self.calm()
        }
    }
}
