//! Checks that an old process locks about as soon as a new one, once the faults have stopped (P17).
//!
//! The deployment counts as *healthy* from the moment at which a new process has locked. From then
//! on, each caller of an old process must get a free lock within [`bound`], and an idle process
//! must get it with its first call. If the new process cannot lock, the run fails too.
//!
//! There are three excuses:
//!
//! - A server reports a failover pause, of whose cause only an old process may know. Calls may then
//!   fail, and the bound counts from the end of the pause. That adds one full pause at most.
//! - The process has an open connection to a frozen server. Its first call may fail, because a call
//!   ends after `reply_timeout` of silence.
//! - A server has crashed. A first try may fail, because one call learns of the change. A rollout
//!   is no crash.

use super::{Judge, seconds};
use crate::time::{Nanos, nanos};
use crate::world::World;
use crate::world::addresses::DeadAddress;
use crate::world::losses::LossCause;
use redismutex_core::TimeLimits;
use std::collections::BTreeMap;

const OLD_PROCESS_RECOVERS: &str = "P17 (an old client does as well as a new one)";
const NEW_PROCESS_LOCKS: &str = "P17 (a new client locks once the faults have stopped)";

/// One `reply_timeout` to give up a silent route, and one to find the server as a new client does.
fn bound() -> Nanos {
    2 * nanos(TimeLimits::default().reply_timeout)
}

/// The longest failover pause by a slow clock. A lease above `longest_lease` lengthens it.
fn full_pause(world: &World) -> Nanos {
    let plan = &world.plan;
    nanos(plan.longest_pause().max(plan.longest_expiry)) * 101 / 100
}

/// The age of a probe's process, and its pattern of calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeKind {
    /// A process that has started after the last fault.
    New,
    /// An old process that keeps calling while servers are lost.
    Busy,
    /// An old process that makes no call until the deployment is healthy.
    Idle,
    /// The same with calls that do not wait.
    IdleTry,
}

/// The state of one round of probes.
#[derive(Default)]
pub(super) struct Recovery {
    loss: Option<LossCause>,
    healthy_since: Option<Nanos>,
    /// The probes that have yet to lock.
    probes: BTreeMap<u64, Probe>,
}

struct Probe {
    process: usize,
    kind: ProbeKind,
    begun: Nanos,
    may_fail_once: bool,
}

impl Judge {
    pub(crate) fn begin_recovery(&mut self, loss: Option<LossCause>) {
        self.recovery = Recovery { loss, ..Recovery::default() };
    }

    pub(crate) fn on_probe_start(&mut self, world: &World, process: usize, kind: ProbeKind) -> u64 {
        let is_frozen = |wire| world.dead_address_of(wire) == Some(DeadAddress::Frozen);
        let meets_silence = world.wires_of(process).into_iter().any(is_frozen);
        let learns_of_crash =
            kind == ProbeKind::IdleTry && self.recovery.loss == Some(LossCause::Crash);
        let may_fail_once = meets_silence || learns_of_crash;
        let probe = Probe { process, kind, begun: world.now, may_fail_once };
        let number = world.unique();
        self.recovery.probes.insert(number, probe);
        number
    }

    pub(crate) fn awaits_probe(&self, number: u64) -> bool {
        self.recovery.probes.contains_key(&number)
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.recovery.healthy_since.is_some()
    }

    /// Judges a call of a probe that has just returned.
    pub(crate) fn on_probe_call(
        &mut self,
        world: &World,
        number: u64,
        outcome: Result<(), String>,
    ) {
        let Probe { process, kind, begun, .. } = self.recovery.probes[&number];
        world.note(|_| format!("p{process} has probed as {kind:?}: {outcome:?}"));
        let (promise, since) = match (kind, self.recovery.healthy_since) {
            // A new process may wait for a young server without being told of a pause.
            (ProbeKind::New, _) => (NEW_PROCESS_LOCKS, begun + full_pause(world)),
            (_, Some(healthy_since)) => (OLD_PROCESS_RECOVERS, healthy_since),
            (_, None) => return,
        };
        // The process may begin a pause as late as it may reach the server.
        let latest_pause_end = since + bound() + full_pause(world);
        let pause_end = world.processes[process].told_of_pause_until.min(latest_pause_end);
        let meets_pause = pause_end > since;
        let taken = world.now.saturating_sub(since.max(pause_end));
        if taken > bound() {
            let (taken, bound) = (seconds(taken), seconds(bound()));
            let text = format!("p{process} ({kind:?}) has {outcome:?} after {taken} of {bound}");
            return self.report(world, promise, &text);
        }
        match (outcome, kind) {
            (Ok(()), ProbeKind::New) => self.on_new_process_locked(world, number),
            (Ok(()), _) => {
                self.recovery.probes.remove(&number);
                self.tally.recoveries += 1;
                self.tally.recoveries_after_pause += u64::from(meets_pause);
                self.tally.longest_recovery = self.tally.longest_recovery.max(taken);
            }
            (Err(error), ProbeKind::Idle | ProbeKind::IdleTry) if !meets_pause => {
                self.on_idle_call_failed(world, number, &error);
            }
            (Err(_), _) => {}
        }
    }

    fn on_new_process_locked(&mut self, world: &World, number: u64) {
        self.recovery.probes.remove(&number);
        if self.recovery.probes.values().all(|it| it.kind != ProbeKind::New) {
            world.note(|_| "** the deployment is healthy".to_owned());
            self.recovery.healthy_since = Some(world.now);
        }
    }

    fn on_idle_call_failed(&mut self, world: &World, number: u64, error: &str) {
        let probe = self.recovery.probes.get_mut(&number).expect("the probe has not locked");
        if probe.may_fail_once {
            probe.may_fail_once = false;
            self.tally.excused_first_calls += 1;
            return;
        }
        let text = format!("a call of p{} ({:?}) has failed: {error}", probe.process, probe.kind);
        self.report(world, OLD_PROCESS_RECOVERS, &text);
    }

    /// Checks that no call hangs, when nothing is left to happen.
    pub(crate) fn end_recovery(&mut self, world: &World) {
        if let Some(Probe { process, kind, .. }) = self.recovery.probes.values().next() {
            let text = format!("a call of p{process} ({kind:?}) never returns");
            self.report(world, OLD_PROCESS_RECOVERS, &text);
        }
    }
}
