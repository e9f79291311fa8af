//! The second holders that remain behind one address with a plain URL, and the stops that nothing
//! justifies (P10).
//!
//! | gap | the replaced primary | the address on its side |
//! |---|---|---|
//! | `AddressStays` | had one replica | still leads to it |
//! | `AddressStays` | keeps a replica | still leads to it, or cannot be resolved |
//! | `MoveIsUnreachable` | keeps a replica | leads to a successor that this side cannot reach |
//! | `RestoredLock` | had one, keeps one, or shows no trace | moves after a holder has moved |
//! | `NoTrace` | shows no trace of the cut | leads no connection to the successor |
//! | `NewProcess` | shows no trace of the cut | moves after a new process has connected |
//! | `FreedBacklog` | still counts | moves after a client of 3.0.0 has shortened the pause |
//!
//! A cut leaves no trace if it resets the links, or if no client comes in the minute for which the
//! silent replicas are listed. A client of 3.0.0 drops the 10 s that the pause has for the move of
//! the address, if the successor frees its backlog meanwhile.

use super::Judge;
use crate::time::{Nanos, SECOND};
use crate::world::World;
use crate::world::isolation::LookUp;
use redismutex_core::engine::AcquireError;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

pub(crate) const NO_NEEDLESS_STOP: &str = "P10 (only a cut or a moved address stops locks)";
/// A stop may be reported for this long after its cause, by a process that was paused meanwhile or
/// whose leases at the former primary run on.
const STOP_LINGERS: Nanos = 35 * SECOND;

/// A row of the table above.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gap {
    AddressStays,
    MoveIsUnreachable,
    RestoredLock,
    NoTrace,
    NewProcess,
    FreedBacklog,
}

#[derive(Default)]
pub(super) struct Gaps {
    /// The owner tokens of the guards that the isolated primary has granted or renewed.
    of_former_primary: HashSet<Arc<str>>,
    pub(super) excused: HashMap<Arc<str>, Gap>,
    /// The owner tokens that were valid beside an excused one, whose restore may displace them.
    pub(super) rivals: HashSet<Arc<str>>,
    /// The gap that has excused the first two holders.
    pub(super) met: Option<Gap>,
}

/// Why the leases that `process` gets from the replaced primary may have a second holder.
fn gap_at_former_primary(world: &World, process: usize) -> Option<Gap> {
    let it = world.isolation.as_ref()?;
    let is_traceless = it.is_traceless(world.now);
    let knows_replicas =
        world.processes[process].knows_replicas_of == world.servers[it.primary].run;
    match it.look_up_of(process) {
        LookUp::Stays if world.plan.replicas == 1 => Some(Gap::AddressStays),
        LookUp::Stays | LookUp::Fails if it.keeps_replica => Some(Gap::AddressStays),
        LookUp::Stays | LookUp::Fails if is_traceless => Some(Gap::NoTrace),
        LookUp::Moves { .. } if is_traceless && !knows_replicas => Some(Gap::NewProcess),
        LookUp::Moves { .. } if it.confines(process) && it.keeps_replica => {
            Some(Gap::MoveIsUnreachable)
        }
        LookUp::Moves { .. } if it.confines(process) && is_traceless => Some(Gap::NoTrace),
        _ => None,
    }
}

impl Judge {
    pub(crate) fn gap_met(&self) -> Option<Gap> {
        self.gaps.met
    }

    /// Excuses the guards that are in a gap.
    pub(super) fn update_gaps(&mut self, world: &World) {
        if world.plan.excuses_nothing {
            return;
        }
        self.excuse_partition(world);
        self.excuse_freed_backlog(world);
    }

    /// Excuses the former primary's guards for the rest of a pause that a client of the last
    /// release may shorten.
    fn excuse_freed_backlog(&mut self, world: &World) {
        let may_be_shortened = world.now < world.pause_without_backlog_until;
        if !(may_be_shortened && world.plan.fleet.has_released_scripts) {
            return;
        }
        for holder in self.holders.values().filter(|it| it.guard.is_held()) {
            let token = holder.guard.token();
            if self.gaps.of_former_primary.contains(token) {
                self.gaps.excused.entry(token.clone()).or_insert(Gap::FreedBacklog);
            }
        }
    }

    /// Excuses the guards that the present partition puts into a gap.
    fn excuse_partition(&mut self, world: &World) {
        let Some(it) = &world.isolation else { return };
        let goes_on = world.plan.replicas == 1 || it.keeps_replica || it.is_traceless(world.now);
        let Gaps { of_former_primary, excused, .. } = &mut self.gaps;
        for holder in self.holders.values().filter(|it| it.guard.is_held()) {
            let (process, token) = (holder.process, holder.guard.token());
            let gap = if world.primary == it.primary {
                of_former_primary.insert(token.clone());
                None
            } else if world.is_connected_to(process, world.primary) {
                (goes_on && of_former_primary.contains(token)).then_some(Gap::RestoredLock)
            } else {
                of_former_primary.insert(token.clone());
                gap_at_former_primary(world, process)
            };
            if let Some(gap) = gap {
                excused.entry(token.clone()).or_insert(gap);
            }
        }
    }

    /// Checks the error of an acquisition that has begun at `begun`.
    pub(crate) fn on_refused(&mut self, world: &World, begun: Nanos, error: &AcquireError) {
        let AcquireError::Fault(fault) = error else { return };
        self.tally.stops += u64::from(fault.is_stop());
        let is_justified = world.plan.has_partitions()
            || (world.may_stop_until > 0
                && begun < world.may_stop_until.saturating_add(STOP_LINGERS));
        if fault.is_stop() && !is_justified {
            self.report(world, NO_NEEDLESS_STOP, &fault.to_string());
        }
    }
}
