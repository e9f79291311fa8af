//! Scenes in which a process keeps its connections to a primary that was replaced.

use super::{LONGEST, both};
use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::mutant::InjectedBug;
use crate::plan::Plan;
use crate::run::{Outcome, play};
use crate::time::{SECOND, ms};
use crate::world::World;
use redismutex_core::engine::Env as _;
use redismutex_core::engine::HeldLock;
use std::time::Duration;

const OLD: usize = 0;
const NEW: usize = 1;
const REPLICA: usize = 2;
/// This block time exceeds the failover pause, in which a new primary grants no lock.
const BLOCK_TIME: Duration = ms(8_000);

/// Runs each scene, and returns a description of the bug that it looks for, and its outcome. `plan`
/// must have no Sentinels, because they would announce the failover.
pub(super) fn play_all(plan: &Plan) -> [(&'static str, Outcome); 4] {
    let acknowledged = || Plan { acknowledged_by: 1, ..plan.clone() };
    [
        ("a reinstated primary grants at once", play(plan.clone(), is_reinstated)),
        ("replicas acknowledge a lost grant", play(acknowledged(), is_reinstated_before_wait)),
        ("the old primary grants a lock", play(acknowledged(), grants)),
        ("the old primary hands a lock on", play(acknowledged(), hands_on)),
    ]
}

impl World {
    /// Promotes `server` and attaches the replica to it. All connections stay open.
    fn switch_to(&mut self, server: usize) {
        self.promote(server);
        self.follow_primary(REPLICA);
    }
}

/// Fails over so that `stale` stays on the old primary, while `holder` locks on the new one.
async fn split(stale: &Worker, holder: &Worker) -> Option<HeldLock<SimEnv>> {
    stale.releases(stale.acquires("before", BLOCK_TIME).await).await;
    stale.with(|world| world.switch_to(NEW));
    holder.acquires("holder", BLOCK_TIME).await
}

/// The old primary is promoted again, without the data of the new primary. Its client has missed
/// both failovers, and reconnects to the same process.
async fn is_reinstated([stale, holder, idle]: [Worker; 3]) {
    let held = split(&stale, &holder).await;
    stale.with(|world| {
        world.close_connections(OLD);
        world.end_connections(OLD);
        world.switch_to(OLD);
    });
    stale.finishes(stale.acquires("stale", ms(300)).await).await;
    holder.finishes(held).await;
    idle.finishes(None).await;
}

/// As `is_reinstated`, but the connection stays open. The promotion falls between a grant and its
/// WAIT, so WAIT counts replicas that follow a newer replication id than the grant had.
async fn is_reinstated_before_wait([stale, holder, idle]: [Worker; 3]) {
    let held = split(&stale, &holder).await;
    let reinstate = async {
        let until = stale.with(|world| world.now) + SECOND / 10;
        let has_granted = |world: &mut World| {
            let lock = world.keys[0].lock.as_bytes();
            world.servers[OLD].machine.peek(lock).is_some() || world.now >= until
        };
        // A mutant may never get the grant.
        let granted_by = stale.env.now() + ms(10_000);
        while !stale.with(has_granted) && stale.env.now() < granted_by {
            pause(&stale.env, Duration::from_micros(10)).await;
        }
        stale.with(|world| world.switch_to(OLD));
    };
    let (none, ()) = both(stale.acquires("stale", ms(300)), reinstate).await;
    stale.finishes(none).await;
    holder.finishes(held).await;
    idle.finishes(None).await;
}

/// The old primary grants the lock. No replica acknowledges that grant, unless
/// `InjectedBug::ReplicaReturns` is on.
async fn grants([stale, holder, idle]: [Worker; 3]) {
    let held = split(&stale, &holder).await;
    stale.with(|world| {
        if world.plan.has_bug(InjectedBug::ReplicaReturns) {
            world.servers[REPLICA].follows = Some(OLD);
        }
    });
    stale.finishes(stale.acquires("stale", ms(300)).await).await;
    holder.finishes(held).await;
    idle.finishes(None).await;
}

/// Unacknowledged renewals keep a lock on the old primary until the new primary has granted it. The
/// release then notifies a waiter on the old primary.
async fn hands_on([stale, holder, waiter]: [Worker; 3]) {
    let lost = stale.acquires("stale", BLOCK_TIME).await;
    let fail_over = async {
        // The first renewal opens the second connection.
        pause(&stale.env, LONGEST / 2).await;
        stale.with(|world| world.switch_to(NEW));
        let held = holder.acquires("holder", BLOCK_TIME).await;
        stale.finishes(lost).await;
        held
    };
    let (none, held) = both(waiter.acquires("waiter", ms(4_800)), fail_over).await;
    waiter.finishes(none).await;
    holder.finishes(held).await;
}
