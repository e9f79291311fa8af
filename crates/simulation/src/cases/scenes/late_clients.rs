//! Scenes in which the first client of a Sentinel service's primary comes late, so that the start
//! of the failover pause depends on how long that primary has been in charge.

use super::splits::silence_the_sentinels;
use super::{LONGEST, quiet_plan};
use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::judge::NO_NEEDLESS_PAUSE;
use crate::mutant::Mutant;
use crate::plan::{FaultMix, Plan};
use crate::run::{Outcome, play};
use crate::time::{SECOND, ms};
use crate::world::World;
use redismutex_core::engine::HeldLock;
use redismutex_core::protocol::failover::{self, ERA};
use redismutex_testkit::SimulatedServer;
use std::time::Duration;

const OLD: usize = 0;
const NEW: usize = 1;
const REPLICA: usize = 2;
const SECOND_REPLICA: usize = 3;
/// This block time exceeds the failover pause.
const BLOCK_TIME: Duration = ms(8_000);
/// How long the Sentinels leave a replaced primary writable.
const WRITABLE_FOR: Duration = ms(11_000);
/// The margin of 15 s, the pause, and 3 s for ages in whole seconds and for clock drift.
const LONG_AGO: Duration = ms(21_000);

/// Runs each scene, and returns a description of the bug that it looks for, and its outcome.
pub(super) fn play_all(mutant: Option<&'static Mutant>) -> [(&'static str, Outcome); 7] {
    let plan = || quiet_plan(FaultMix::Failovers, mutant);
    let acknowledged = || Plan { acknowledged_by: 1, ..plan() };
    let comes = |plan, after| play(plan, |it| first_client_comes(it, after));
    [
        ("the pause ends before the old primary's last lease", comes(plan(), WRITABLE_FOR)),
        ("a promotion of long ago starts a pause", comes(plan(), LONG_AGO)),
        ("acknowledged_by pauses for a promotion of long ago", comes(acknowledged(), LONG_AGO)),
        ("a copy that was promoted early grants", play(plan(), |it| migrates(it, cut_off))),
        ("a holder loses its lock in a migration", play(plan(), |it| migrates(it, |_, _| ()))),
        ("a primary grants after a restart from a file", play(plan(), restarts_from_a_file)),
        ("the oldest replica dates the pause", play(Plan { replicas: 3, ..acknowledged() }, stays)),
    ]
}

/// Plays a failover whose first client comes `after` the promotion, while a lease of the old
/// primary may still run. `seed` chooses the clocks and the latencies.
pub fn play_late_client(seed: u64, acknowledged_by: u32, after: Duration) -> Outcome {
    let plan = Plan { seed, acknowledged_by, ..quiet_plan(FaultMix::Failovers, None) };
    play(plan, |it| first_client_comes(it, after))
}

impl Worker {
    /// Writes the era record, and gives the replicas time to get it.
    async fn uses_the_service(&self) {
        self.releases(self.acquires("before", BLOCK_TIME).await).await;
        self.with(|world| (1..world.servers.len()).for_each(|replica| world.sync(replica)));
    }

    /// Takes the lock within `block_time`, or reports a needless pause.
    async fn must_acquire(&self, token: &str, block_time: Duration) -> Option<HeldLock<SimEnv>> {
        let held = self.acquires(token, block_time).await;
        if held.is_none() {
            let text = format!("{token} got no lock within {block_time:?}");
            self.env.judge(|judge, world| judge.report(world, NO_NEEDLESS_PAUSE, &text));
        }
        held
    }
}

/// Keeps a process from every server until its leases are over, so that it restores no lock.
fn cut_off(world: &mut World, process: usize) {
    world.wires_of(process).into_iter().for_each(|wire| world.lose_all(wire));
    world.processes[process].offline_until = world.now + 10 * SECOND;
}

/// The holder takes a whole lease on the old primary as late as it can: when the first client
/// comes, or when the old primary is demoted. It confirms no primary. With
/// `acknowledged_by`, the replica stays on the old primary until then.
async fn first_client_comes([holder, late, idle]: [Worker; 3], after: Duration) {
    holder.with(|world| world.processes[holder.env.process].skips_confirmation = true);
    holder.uses_the_service().await;
    let (writable_for, is_acknowledged) = (after.min(WRITABLE_FOR), holder.with(is_acknowledged));
    holder.with(|world| promote_unheard(world, is_acknowledged.then_some(REPLICA)));
    pause(&idle.env, writable_for).await;
    let held = holder.must_acquire("holder", BLOCK_TIME).await;
    holder.with(|world| {
        cut_off(world, holder.env.process);
        world.rejoin(OLD);
    });
    // The demoted primary is the youngest replica, so `LONG_AGO` counts from its demotion.
    let is_long_ago = after >= LONG_AGO;
    if !is_acknowledged {
        // Its resync fails, so the other replica alone dates the promotion.
        holder.with(|world| world.servers[OLD].follows = None);
    } else if is_long_ago {
        pause(&idle.env, writable_for).await;
    }
    pause(&idle.env, after - writable_for).await;
    let came_us = late.with(|world| world.servers[NEW].us(world.now));
    let taken = late.must_acquire("late", BLOCK_TIME).await;
    // The wait does not show a pause, because replicas may take as long to acknowledge the grant.
    let (record, _) = late.with(|world| world.servers[NEW].machine.peek(ERA)).unwrap_or_default();
    if is_long_ago && failover::EraRecord::parse(&record).and_then(|it| it.left(came_us)).is_some()
    {
        let text = "a promotion of long ago has started a pause";
        late.env.judge(|judge, world| judge.report(world, NO_NEEDLESS_PAUSE, text));
    }
    late.finishes(taken).await;
    holder.finishes(held).await;
    idle.finishes(None).await;
}

fn is_acknowledged(world: &mut World) -> bool {
    world.plan.acknowledged_by > 0
}

/// Promotes a replica, of which the first process does not hear. All other replicas follow it,
/// except the one that `stays` on the old primary.
fn promote_unheard(world: &mut World, stays: Option<usize>) {
    silence_the_sentinels(world);
    // Replicas that follow no server are not cut off at random.
    world.stop_replication();
    world.promote(NEW);
    for replica in REPLICA..world.servers.len() {
        match stays == Some(replica) {
            true => world.servers[replica].follows = Some(OLD),
            false => world.follow_primary(replica),
        }
    }
}

/// One replica follows the new primary at once. The other acknowledges the old primary's leases
/// for a long time.
async fn stays([holder, late, idle]: [Worker; 3]) {
    holder.uses_the_service().await;
    holder.with(|world| promote_unheard(world, Some(SECOND_REPLICA)));
    pause(&idle.env, LONG_AGO).await;
    let held = holder.must_acquire("holder", BLOCK_TIME).await;
    holder.with(|world| {
        cut_off(world, holder.env.process);
        world.follow_primary(SECOND_REPLICA);
    });
    late.finishes(late.must_acquire("late", BLOCK_TIME).await).await;
    holder.finishes(held).await;
    idle.finishes(None).await;
}

/// A blue/green migration: a copy is promoted early and gets a replica. Much later the primary
/// stops, and the Sentinels are pointed at the copy. Then `fate` meets the holder.
async fn migrates([holder, late, idle]: [Worker; 3], fate: fn(&mut World, usize)) {
    holder.uses_the_service().await;
    holder.with(|world| {
        let history = world.new_id();
        world.servers[NEW].machine.change_replication(|it| it.promote(history));
        (world.servers[NEW].follows, world.servers[REPLICA].follows) = (None, Some(NEW));
        world.servers[NEW].may_pause = true;
        world.relink(NEW);
        world.sync(REPLICA);
    });
    pause(&idle.env, LONG_AGO).await;
    let held = holder.must_acquire("holder", BLOCK_TIME).await;
    holder.with(|world| {
        world.end_connections(OLD);
        fate(world, holder.env.process);
        world.servers[OLD].down_until = u64::MAX;
        world.primary = NEW;
        world.announce_primary();
    });
    late.finishes(late.acquires("late", LONGEST * 2).await).await;
    holder.finishes(held).await;
    idle.finishes(None).await;
}

/// The primary restarts from an old snapshot, too quickly for a failover.
async fn restarts_from_a_file([holder, late, idle]: [Worker; 3]) {
    holder.uses_the_service().await;
    let file = SimulatedServer::new();
    holder.with(|world| {
        file.copy_data(&world.server().machine);
        file.set_replication(world.server().machine.replication());
    });
    pause(&idle.env, LONG_AGO).await;
    let held = holder.must_acquire("holder", BLOCK_TIME).await;
    holder.with(|world| {
        world.restart();
        world.server().load_snapshot(&file);
        world.begin_history();
        cut_off(world, holder.env.process);
    });
    pause(&idle.env, ms(600)).await;
    late.finishes(late.must_acquire("late", BLOCK_TIME).await).await;
    holder.finishes(held).await;
    idle.finishes(None).await;
}
