//! Cases about a pause that a client without `acknowledged_by` has begun before one with it came.

use super::{Case, LONGEST, ScriptFixture};
use crate::time::nanos;
use redismutex_core::protocol::failover::{
    ERA, EraCall, EraReport, EraScope, NeededReplicas, ReplicaConfirmation, ScriptForm,
};
use redismutex_core::protocol::{Gate, Script, era_of};
use std::time::Duration;

pub(super) const CASES: &[(&str, Case)] = &[
    ("an early pause counts without replicas, or stops plain clients", waits_for_replicas_alone),
    ("an early pause keeps its start", moves_the_pause),
    ("a proof may bring back an early pause", refuses_the_proof),
    ("a slot keeps an early pause", moves_the_pause_of_a_slot),
    ("an early pause of a slot counts while its node waits", waits_for_replicas_in_a_slot),
];

impl ScriptFixture {
    fn outsider_waits_out_the_pause(&mut self) {
        self.fails_over();
        self.pauses_slot("");
        self.now += 2 * nanos(LONGEST);
    }

    /// Runs `check_era.lua` with `acknowledged_by=1`. `is_followed`: a replica has just come.
    fn checks_strictly(&mut self, era: &[u8], is_followed: bool, scope: EraScope<'_>) -> EraReport {
        let history = self.server.machine.replication().history;
        let confirmed = match is_followed {
            true => ReplicaConfirmation::By(&history),
            false => ReplicaConfirmation::NotYet,
        };
        let replicas = NeededReplicas { count: 1, linked: Duration::ZERO };
        let call = EraCall { confirmed, replicas, ..EraCall::new(era, LONGEST, scope) };
        let reply = self.send(call.command(ScriptForm::Source));
        reply.as_ref().and_then(EraReport::parse).expect("the server is a primary")
    }
}

fn waits_for_replicas_alone(fixture: &mut ScriptFixture) -> bool {
    fixture.outsider_waits_out_the_pause();
    fixture.checks_strictly(ERA, false, EraScope::Service).is_unconfirmed()
        && fixture.acquires("outsider").is_some()
}

fn moves_the_pause(fixture: &mut ScriptFixture) -> bool {
    fixture.outsider_waits_out_the_pause();
    fixture.checks_strictly(ERA, true, EraScope::Service);
    fixture.acquires("next").is_none()
}

fn refuses_the_proof(fixture: &mut ScriptFixture) -> bool {
    fixture.outsider_waits_out_the_pause();
    fixture.server.machine.change_replication(|it| it.promote("3".repeat(40)));
    fixture.checks_strictly(ERA, true, EraScope::Service).lineage.former_run.is_none()
}

fn moves_the_pause_of_a_slot(fixture: &mut ScriptFixture) -> bool {
    fixture.outsider_waits_out_the_pause();
    let node = fixture.checks_strictly(ERA, true, EraScope::Service);
    fixture.checks_strictly(&era_of(fixture.keys.slot()), false, EraScope::Slot(&node));
    fixture.acquires_by(Script::Acquire(Gate::Slot), None, "next").is_none()
}

fn waits_for_replicas_in_a_slot(fixture: &mut ScriptFixture) -> bool {
    fixture.outsider_waits_out_the_pause();
    let node = fixture.checks_strictly(ERA, false, EraScope::Service);
    let slot = era_of(fixture.keys.slot());
    fixture.checks_strictly(&slot, false, EraScope::Slot(&node)).is_unconfirmed()
        && fixture.acquires_by(Script::Acquire(Gate::Slot), None, "outsider").is_some()
}
