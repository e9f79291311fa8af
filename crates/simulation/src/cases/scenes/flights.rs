//! A scene in which a stored result outlives its invalidation at a former primary.

use super::quiet_plan;
use crate::clients::worker::Worker;
use crate::mutant::Mutant;
use crate::plan::{FaultMix, Plan};
use crate::run::{Outcome, play};

pub(super) fn play_all(mutant: Option<&'static Mutant>) -> [(&'static str, Outcome); 1] {
    let plan = Plan { replicas: 1, has_flights: true, ..quiet_plan(FaultMix::Rough, mutant) };
    [("a replica returns a result that was invalidated", play(plan, reads_at_former_primary))]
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
