//! The scenes of `docs/internals/transcripts.md`.

use super::{LONGEST, both, quiet_plan, restarts};
use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::plan::{FaultMix, Plan};
use crate::run::{Outcome, play};
use crate::time::{SECOND, ms};
use crate::world::World;
use crate::world::restarts::SurvivingData;
use crate::world::transcript::Transcript;
use redismutex_core::engine::HeldLock;
use std::time::Duration;

const BLOCK_TIME: Duration = ms(8_000);

/// Plays the scenes in the order of the page. The `trace` of each outcome is its transcript.
pub fn play_transcripts() -> [Outcome; 4] {
    let transcribed = |plan| Plan { has_fixed_latency: true, ends_with_recovery: false, ..plan };
    let plan = |fault_mix| transcribed(quiet_plan(fault_mix, None));
    [
        play(plan(FaultMix::Failovers), crash),
        play(plan(FaultMix::Failovers), planned_failover),
        play(transcribed(Plan { longest_expiry: LONGEST, ..restarts::plan(None) }), restart),
        play(plan(FaultMix::Slots), moved_slot),
    ]
}

impl World {
    fn begin_transcript(&self) {
        self.trace.borrow_mut().transcript = Some(Transcript::new(self.now));
    }

    fn tell(&self, line: &str) {
        self.transcribe(|transcript| transcript.add_line(self.now, line));
    }
}

impl Worker {
    fn ends_transcript_with(&self, held: &Option<HeldLock<SimEnv>>) {
        assert!(held.is_some(), "each scene ends with a grant");
        self.with(|world| {
            world.tell("B holds its lock.");
            world.transcribe(Transcript::end);
        });
    }

    async fn takes_its_turn(&self) {
        let held = self.acquires("B", BLOCK_TIME).await;
        self.ends_transcript_with(&held);
        self.finishes(held).await;
    }

    async fn finishes_after(&self, time: Duration, held: Option<HeldLock<SimEnv>>) {
        pause(&self.env, time).await;
        self.finishes(held).await;
    }
}

/// Connects both clients, and lets the first take the lock as the transcript begins.
async fn begin(holder: &Worker, other: &Worker) -> Option<HeldLock<SimEnv>> {
    other.warms_up().await;
    holder.uses_the_lock().await;
    holder.with(|world| world.begin_transcript());
    holder.acquires("A", BLOCK_TIME).await
}

async fn crash([holder, waiter, idle]: [Worker; 3]) {
    let held = begin(&holder, &waiter).await;
    holder.with(|world| {
        world.tell("Server 1 crashes. Its replica 2 is promoted, and lacks the grant.");
        world.stop_replication();
        world.replace_primary();
        let lock = world.keys[0].lock.clone();
        drop(world.server().machine.command(&[b"DEL", lock.as_bytes()]));
        world.processes[holder.env.process].offline_until = world.now + SECOND / 5;
    });
    both(waiter.takes_its_turn(), holder.finishes_after(ms(700), held)).await;
    idle.finishes(None).await;
}

async fn planned_failover([holder, next, idle]: [Worker; 3]) {
    let held = begin(&holder, &next).await;
    holder.releases(held).await;
    holder.with(|world| {
        world.tell("Replica 2 catches up and is promoted. Server 1 becomes its replica.");
        world.switch_over(1);
    });
    pause(&next.env, ms(100)).await;
    next.takes_its_turn().await;
    holder.finishes(None).await;
    idle.finishes(None).await;
}

async fn restart(workers: [Worker; 3]) {
    let [holder, other, _] = &workers;
    other.releases(other.takes(restarts::OTHER, LONGEST, BLOCK_TIME).await).await;
    holder.with(|world| world.begin_transcript());
    let held = holder.takes(restarts::KEY, LONGEST, Duration::ZERO).await;
    holder.with(|world| {
        world.tell("The server saves its data and restarts.");
        world.restart_alone(SurvivingData::All);
    });
    pause(&other.env, ms(2_000)).await;
    other.with(|world| world.tell("B waits for another key."));
    let granted = other.takes(restarts::OTHER, LONGEST, BLOCK_TIME).await;
    other.ends_transcript_with(&granted);
    other.releases(granted).await;
    holder.releases(held).await;
    restarts::finish(&workers, None).await;
}

async fn moved_slot([holder, waiter, idle]: [Worker; 3]) {
    let held = begin(&holder, &waiter).await;
    let moves = async {
        pause(&holder.env, ms(200)).await;
        holder.with(|world| {
            world.tell("The lock's slot moves to the other node, with all its keys.");
            world.migrate(world.keys[0].slot());
        });
        holder.finishes_after(ms(500), held).await;
    };
    both(waiter.takes_its_turn(), moves).await;
    idle.finishes(None).await;
}
