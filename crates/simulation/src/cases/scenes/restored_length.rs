//! A scene in which a restored lock needs its whole margin for the drift of clocks.

use super::{LONGEST, quiet_plan};
use crate::clients::env::pause;
use crate::clients::worker::Worker;
use crate::mutant::Mutant;
use crate::plan::FaultMix;
use crate::run::{Outcome, play};
use crate::time::{SECOND, ms};
use crate::world::World;
use redismutex_core::engine::{Env as _, extend};
use std::time::Duration;

/// Far less than the margin for drift, and than a message takes.
const STEP: Duration = Duration::from_micros(100);

/// Returns a description of the bug that the scene looks for, and its outcome.
pub(super) fn play_scene(mutant: Option<&'static Mutant>) -> (&'static str, Outcome) {
    let outcome = play(quiet_plan(FaultMix::Failovers, mutant), restored_key_runs_out);
    ("a restored key expires before its guard", outcome)
}

fn has_key(world: &mut World) -> bool {
    world.server().set_time(world.now);
    world.server().machine.peek(world.keys[0].lock.as_bytes()).is_some()
}

/// A holder with a slow clock restores its lock at a server with a fast one, and is cut off before
/// it can renew. The pause keeps rivals out either way, so the scene watches the key itself.
async fn restored_key_runs_out([holder, second, third]: [Worker; 3]) {
    holder.releases(holder.acquires("before", ms(1_000)).await).await;
    holder.with(|world| {
        let worst = world.plan.worst_ppm();
        world.processes[holder.env.process].clock.ppm = -worst;
        world.servers.iter_mut().for_each(|server| server.clock.ppm = worst);
    });
    pause(&holder.env, LONGEST).await;
    holder.with(World::stop_replication);
    let mut held = holder.acquires_for(ms(1_000), "holder", ms(1_000)).await;
    // Only a lease that outlasts a renewal is restored for exactly its rest. With a latest end,
    // an extension does not lengthen the renewals.
    if let Some(held) = &mut held {
        held.renew_until(holder.env.now() + LONGEST * 2);
        holder.env.judge(|judge, world| judge.on_extend(world, 0, "holder", LONGEST));
        extend(held, LONGEST).await;
    }
    holder.with(|world| {
        world.close_connections(world.primary);
        world.replace_primary();
    });
    let is_valid = || held.as_ref().is_some_and(|it| it.lease().is_valid(holder.env.now()));
    let report =
        |promise, text| holder.env.judge(|judge, world| judge.report(world, promise, text));
    while is_valid() && !holder.with(has_key) {
        pause(&holder.env, STEP).await;
    }
    if !is_valid() {
        report("P16 (a living holder keeps its lock)", "the lock was not restored");
    }
    holder.with(|world| {
        world.wires_of(holder.env.process).into_iter().for_each(|wire| world.lose_all(wire));
        world.processes[holder.env.process].offline_until = world.now + 10 * SECOND;
    });
    while is_valid() && holder.with(has_key) {
        pause(&holder.env, STEP).await;
    }
    if is_valid() {
        report("P1 (the server lets go first)", "a valid guard has outlived its key");
    }
    holder.finishes(held).await;
    second.finishes(None).await;
    third.finishes(None).await;
}
