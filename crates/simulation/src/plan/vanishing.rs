//! The plan of `FaultMix::Vanishing`.

use super::{FaultMix, Fleet, Plan, Release};
use crate::time::{SECOND, ms};

impl Plan {
    /// Starts from a calm plan, with enough workers that a host vanishes with several waiters. In
    /// one run of three, every second process runs the scripts of 2.0.0-c.
    pub(super) fn vanishing(self) -> Self {
        let old_release = (self.seed % 3 == 2).then_some(Release::V2_0_0C);
        Self {
            fault_mix: FaultMix::Vanishing,
            processes: self.processes.clamp(2, 4),
            workers: self.workers.clamp(6, 20),
            length: 30 * SECOND,
            fault_interval: self.fault_interval.clamp(ms(3_000), ms(6_000)),
            pollers: self.pollers.min(0.3),
            fleet: Fleet { old_release, ..Fleet::default() },
            ..self.calm()
        }
    }
}
