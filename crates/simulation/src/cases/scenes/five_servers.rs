//! Scenes with five servers and `acknowledged_by=2`, where the former primary alone proves nothing.

use super::proofs::competes;
use super::{both, quiet_plan};
use crate::clients::env::pause;
use crate::clients::worker::Worker;
use crate::mutant::Mutant;
use crate::plan::{FaultMix, Fleet, Plan};
use crate::run::{Outcome, play};
use crate::time::ms;
use crate::world::World;

const OLD: usize = 0;
const NEW: usize = 1;
const BETWEEN: usize = 2;
const OTHERS: [usize; 2] = [3, 4];
/// The process that comes to the last primary, and seeks the proof.
const RIVAL: usize = 1;

/// The clients of a scene with five servers.
#[derive(Clone, Copy, Debug, Default)]
pub struct FiveServers {
    /// Chooses the clocks and the latencies.
    pub seed: u64,
    /// Whether the rival has no `acknowledged_by`.
    pub has_plain_rival: bool,
    pub mutant: Option<&'static Mutant>,
}

impl FiveServers {
    fn plan(self) -> Plan {
        let fleet =
            Fleet { plain_process: self.has_plain_rival.then_some(RIVAL), ..Fleet::default() };
        let quiet = quiet_plan(FaultMix::Failovers, self.mutant);
        Plan { seed: self.seed, replicas: 4, acknowledged_by: 2, fleet, ..quiet }
    }

    /// A replica stays with the replaced primary, and is promoted in a second failover.
    pub fn play_two_failovers(self) -> Outcome {
        play(self.plan(), promotes_the_replica_that_stayed)
    }

    /// One replica is dead, and the former primary is the last to follow the new one.
    pub fn play_planned_failover(self) -> Outcome {
        play(self.plan(), loses_nothing)
    }
}

/// Runs each scene, and returns a description of the bug that it looks for, and its outcome.
pub(super) fn play_all(mutant: Option<&'static Mutant>) -> [(&'static str, Outcome); 2] {
    let strict = FiveServers { mutant, ..FiveServers::default() };
    let mixed = FiveServers { has_plain_rival: true, ..strict };
    [
        ("the replica that stayed gets a proof", strict.play_two_failovers()),
        ("a plain client proves for a strict one", mixed.play_two_failovers()),
    ]
}

/// Promotes `new` with all that its own primary has. Only `OTHERS` follow it.
fn fail_over(world: &mut World, new: usize) {
    (0..world.servers.len()).for_each(|server| world.sync(server));
    world.end_connections(world.primary);
    world.stop_replication();
    world.promote(new);
    OTHERS.into_iter().for_each(|replica| follow(world, replica));
}

fn follow(world: &mut World, replica: usize) {
    world.follow_primary(replica);
    world.sync(replica);
}

async fn promotes_the_replica_that_stayed(actors: [Worker; 3]) {
    let [holder, ..] = &actors;
    holder.warms_up().await;
    holder.with(|world| {
        fail_over(world, BETWEEN);
        world.servers[NEW].follows = Some(OLD);
    });
    holder.warms_up().await;
    let held = holder.holds_offline().await;
    holder.with(|world| {
        // Otherwise the world would prevent the proof, to keep `Condition::OneHeir`.
        world.inherited_histories.clear();
        fail_over(world, NEW);
        follow(world, OLD);
    });
    competes(actors, held).await;
}

async fn loses_nothing(actors: [Worker; 3]) {
    let [holder, rival, _] = &actors;
    holder.warms_up().await;
    holder.with(|world| fail_over(world, NEW));
    let demote = async {
        pause(&rival.env, ms(300)).await;
        rival.with(|world| follow(world, OLD));
    };
    both(rival.uses_the_lock(), demote).await;
    competes(actors, None).await;
}
