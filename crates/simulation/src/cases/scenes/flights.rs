//! Scenes of single flight around a failover.

use super::{both, quiet_plan};
use crate::clients::env::pause;
use crate::clients::worker::Worker;
use crate::mutant::Mutant;
use crate::plan::{FaultMix, Fleet, Plan};
use crate::run::{Outcome, play};
use crate::time::{ms, nanos};
use redismutex_core::engine::join_flight;
use redismutex_core::protocol::flight;
use redismutex_core::{DEFAULT_EXPIRY, Settings};
use std::time::Duration;

pub(super) fn play_all(mutant: Option<&'static Mutant>) -> [(&'static str, Outcome); 2] {
    let plan = Plan { replicas: 1, has_flights: true, ..quiet_plan(FaultMix::Rough, mutant) };
    let sentinel = Plan {
        has_flights: true,
        longest_expiry: DEFAULT_EXPIRY,
        fleet: Fleet { has_defaults: true, ..Fleet::default() },
        ends_with_recovery: false,
        ..quiet_plan(FaultMix::Failovers, mutant)
    };
    [
        ("a replica returns a result that was invalidated", play(plan, reads_at_former_primary)),
        ("a follower leaves a pause out of its wait twice", play(sentinel, follows_in_a_pause)),
    ]
}

/// A planned failover leaves `first` connected to the former primary, which lags as a replica.
async fn reads_at_former_primary([first, second, third]: [Worker; 3]) {
    first.env.judge(|judge, world| {
        let record = format!("0 0 {}", judge.on_computation_start(world, 0));
        let set: [&[u8]; 5] = [b"SET", world.keys[0].result(), record.as_bytes(), b"PX", b"60000"];
        world.server().set_time(world.now);
        drop(world.server().machine.command(&set));
    });
    first.get_or_compute(0).await;
    first.with(|world| {
        world.sync(1);
        world.promote(1);
        world.follow_primary(0);
        world.stop_replication();
    });
    second.invalidate(0).await;
    first.get_or_compute(0).await;
    for worker in [first, second, third] {
        worker.finishes(None).await;
    }
}

/// Three callers of one process want the same result in a pause of a minute. The second follows the
/// first and then the third, which takes over as the leader.
async fn follows_in_a_pause([client, second, third]: [Worker; 3]) {
    client.warms_up().await;
    client.with(|world| {
        world.stop_replication();
        world.replace_primary();
    });
    let calls_after = async |delay| {
        pause(&client.env, delay).await;
        client.joins_flight_in_a_pause().await;
    };
    both(calls_after(ms(2_000)), both(calls_after(ms(3_000)), calls_after(ms(12_000)))).await;
    for worker in [client, second, third] {
        worker.finishes(None).await;
    }
}

impl Worker {
    /// Calls with the default wait. `pause.md` says that it lasts for one lease and a second, and
    /// then for the block time.
    async fn joins_flight_in_a_pause(&self) {
        /// A follower hears of the pause with its leader's next reply.
        const UNTIL_TOLD: Duration = ms(1_000);
        let env = &self.env;
        let settings = Settings::default();
        let keys = self.with(|world| world.keys[0].clone());
        let mut token = self.with(|world| flight::token(&world.new_token("")));
        let wait =
            env.judge(|judge, world| judge.on_wait_start(world, env.process, 0, &token, &settings));
        let longest = UNTIL_TOLD + settings.expiry + ms(1_000) + settings.wait.block_time;
        let latest_end = self.with(|world| world.now) + nanos(longest);
        drop(join_flight(&self.servers, &settings, &keys, &mut token).await);
        env.judge(|judge, world| {
            judge.on_wait_end(world, wait, true);
            if world.now > latest_end {
                let text = format!("{token} waited for more than {longest:?} in a pause");
                judge.report(world, "P5 (every wait ends)", &text);
            }
        });
    }
}
