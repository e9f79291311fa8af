//! An operator runs `pause --prove` after a planned failover that follows a partition.
//!
//! The second failover loses no write, but the pause of the first one has to outlast the move of
//! the address. A proof would drop the time that it has for that.

use super::{PRIMARY, plan, replace_holders_primary};
use crate::cases::scenes::both;
use crate::cases::scenes::restarts::{KEY, finish};
use crate::clients::env::pause;
use crate::clients::worker::Worker;
use crate::plan::Plan;
use crate::run::{Outcome, Run, play_with};
use crate::time::{SECOND, ms};
use crate::world::World;
use crate::world::isolation::{LONGEST_CACHE, LookUp};
use crate::world::splits::Split;
use crate::world::trace::Trace;
use redismutex_core::engine::Primary;
use std::time::Duration;

/// The replica that replaces the first primary in the partition.
const SECOND_PRIMARY: usize = 1;
/// The other replica, which takes over in the planned failover.
const THIRD_PRIMARY: usize = 2;

/// Plays the scene with the partition beginning `held_for` after the holder's grant.
pub fn play_proof_behind_address(held_for: Duration) -> Outcome {
    let plan = Plan { excuses_nothing: true, ..plan(2, None) };
    play_with(Trace::default(), plan, |workers, run| proves(workers, run, held_for))
}

async fn proves(workers: [Worker; 3], run: Run, held_for: Duration) {
    let [holder, rival, _] = &workers;
    let operator = run.new_process(1);
    let held = replace_holders_primary(holder, rival, held_for, SECOND_PRIMARY).await;
    rival.with(|world| {
        world.switch_over(THIRD_PRIMARY);
        world.stale_address_until = 0;
        world.end_connections(SECOND_PRIMARY);
    });

    let end = rival.true_time() + 15 * SECOND;
    let tries = async {
        while rival.true_time() < end {
            rival.tries(KEY).await;
            pause(&rival.env, ms(200)).await;
        }
    };
    let runs_the_command = async {
        operator.sleeps_until(end - 9 * SECOND).await;
        let primaries = Primary::of_voter(&operator.servers, 0, None).await;
        for primary in primaries.expect("the operator reaches the primary") {
            primary.prove().await.expect("the primary answers");
        }
    };
    both(tries, runs_the_command).await;
    holder.releases(held).await;
    operator.with(|world| world.finish_worker(operator.env.process));
    finish(&workers, None).await;
}

/// Cuts the primary off from its replicas. The links are reset, because two silent replicas would
/// stop the holder sooner. For the holder, the address moves as late as it may.
pub(super) fn isolate_primary(world: &mut World) {
    let split = world.split_of(&[PRIMARY], 40 * SECOND);
    // The scene itself promotes.
    let split = Split { side: Some(0), failover: split.until, resets_links: true, ..split };
    world.isolate(split, 0, LookUp::Moves { cache: LONGEST_CACHE });
}
