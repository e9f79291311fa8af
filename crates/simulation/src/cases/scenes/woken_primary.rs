//! A primary of a cluster hangs, is replaced, and answers for a moment when it wakes.

use super::restarts::{KEY, finish};
use super::{LONGEST, both, quiet_plan};
use crate::clients::env::pause;
use crate::clients::worker::Worker;
use crate::mutant::Mutant;
use crate::plan::{FaultMix, Plan};
use crate::run::{Outcome, play};
use crate::time::{MILLISECOND, Nanos, SECOND, ms, nanos};
use std::time::Duration;

/// The try has waited for this long when the server wakes.
const WAKES_AFTER: Duration = ms(500);
/// The server hears from its peers after this time, which is several round trips.
const UNAWARE_FOR: Nanos = 50 * MILLISECOND;

/// Returns a description of the bug that the scene looks for, and its outcome.
pub(super) fn play_scene(mutant: Option<&'static Mutant>) -> (&'static str, Outcome) {
    let plan = Plan { has_fixed_latency: true, ..quiet_plan(FaultMix::Slots, mutant) };
    ("a replaced primary grants a lock when it wakes", play(plan, wakes_with_a_try))
}

/// Another node stands for the promoted replica. The hang matters only from the idle client's try.
async fn wakes_with_a_try(workers: [Worker; 3]) {
    let [idle, holder, director] = &workers;
    idle.releases(idle.acquires("before", LONGEST).await).await;
    let (old, data) = director.with(|world| {
        let slot = world.keys[KEY].slot();
        let old = world.owner_of(slot);
        let data = world.servers[old].machine.copy();
        world.migrate(slot);
        (old, data)
    });
    let held = holder.acquires("holder", LONGEST * 3).await;
    pause(&director.env, ms(5_000)).await;
    let learns_at = director.with(|world| {
        let wakes_at = world.now + nanos(WAKES_AFTER);
        let server = &mut world.servers[old];
        server.machine.copy_data(&data);
        server.machine.change_replication(|it| it.has_backlog = true);
        server.paused_until = wakes_at;
        server.owns_all_slots_until = wakes_at + UNAWARE_FOR;
        server.owns_all_slots_until
    });
    let steps_down = async {
        let left = director.with(|world| learns_at - world.now);
        pause(&director.env, Duration::from_nanos(left)).await;
        let set_role = |is_primary| {
            director.with(|it| {
                it.servers[old].machine.change_replication(|it| it.is_primary = is_primary);
            });
        };
        set_role(false);
        pause(&director.env, Duration::from_nanos(SECOND)).await;
        // The node has other slots in this scene.
        set_role(true);
    };
    let (second, ()) = both(idle.acquires("idle", Duration::ZERO), steps_down).await;
    idle.releases(second).await;
    holder.releases(held).await;
    finish(&workers, None).await;
}
