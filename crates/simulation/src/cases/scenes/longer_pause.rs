//! A scene in which a pause gets longer after a client has learned its end.

use super::{LONGEST, quiet_plan};
use crate::clients::env::pause;
use crate::clients::worker::Worker;
use crate::mutant::Mutant;
use crate::plan::FaultMix;
use crate::run::{Outcome, play};
use crate::time::ms;
use crate::world::message::Call;
use crate::world::restarts::SurvivingData;
use redismutex_core::protocol::era_of;
use redismutex_core::protocol::failover::{EraScope, ReplicaConfirmation, check_era};

/// Returns a description of the bug that the scene looks for, and its outcome.
pub(super) fn play_scene(mutant: Option<&'static Mutant>) -> (&'static str, Outcome) {
    let outcome = play(quiet_plan(FaultMix::Slots, mutant), pause_is_lengthened);
    ("a client misses that its pause was lengthened", outcome)
}

/// A client learns when the pause of its slot ends. An outsider with a longer lease then moves that
/// end, which only the gate of the client's next script can notice.
async fn pause_is_lengthened([client, second, third]: [Worker; 3]) {
    client.releases(client.acquires("before", ms(1_000)).await).await;
    client.with(|world| {
        world.primary = world.owner_of(world.keys[0].slot());
        world.restart_alone(SurvivingData::Nothing);
        world.server_mut().down_until = 0;
    });
    client.releases(client.acquires("in the pause", ms(1_000)).await).await;
    client.with(|world| {
        let era = era_of(world.keys[0].slot());
        let confirmed = ReplicaConfirmation::NotNeeded;
        let command = check_era(&era, LONGEST * 4, "another", confirmed, EraScope::Server);
        let now = world.now;
        world.server_mut().begin_request(now);
        drop(world.server_mut().run(&Call::Command(command)));
    });
    pause(&client.env, LONGEST * 2).await;
    let held = client.acquires("after its own pause", ms(300)).await;
    if held.is_some() {
        let text = "a lock was granted in the longer pause";
        client.env.judge(|judge, world| judge.report(world, "P15 (no grant in a pause)", text));
    }
    client.finishes(held).await;
    pause(&client.env, LONGEST * 2).await;
    second.finishes(None).await;
    third.finishes(None).await;
}
