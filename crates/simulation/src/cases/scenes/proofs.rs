//! Scenes about the proof that a failover has lost no write, and about the length of the pause. In
//! most of them a holder is cut off, and a rival gets its lock if the pause ends too early.

use super::{LONGEST, quiet_plan};
use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::judge::NO_NEEDLESS_PAUSE;
use crate::mutant::Mutant;
use crate::plan::{Condition, FaultMix, Fleet, Plan};
use crate::run::{Outcome, play};
use crate::time::{MILLISECOND, Nanos, SECOND, ms};
use crate::world::World;
use redismutex_core::engine::HeldLock;
use redismutex_core::protocol::era_of;
use std::time::Duration;

const OLD: usize = 0;
const NEW: usize = 1;
const OTHER: usize = 2;
/// This block time exceeds the failover pause.
const BLOCK_TIME: Duration = ms(8_000);

/// Runs each scene, and returns a description of the bug that it looks for, and its outcome.
pub(super) fn play_all(mutant: Option<&'static Mutant>) -> Vec<(&'static str, Outcome)> {
    let sentinel = || quiet_plan(FaultMix::Failovers, mutant);
    let cluster = || quiet_plan(FaultMix::Slots, mutant);
    let two_heirs = Plan { without: Some(Condition::OneHeir), ..sentinel() };
    let two_lengths = Plan { without: Some(Condition::LongestLease), ..cluster() };
    let late_write = Plan { without: Some(Condition::PromotedFirst), ..sentinel() };
    let long = Plan { fleet: Fleet { has_long_leases: true, ..Fleet::default() }, ..sentinel() };
    let young_cluster = Plan { starts_young: true, ..cluster() };
    vec![
        ("a planned failover costs a pause", play(sentinel(), loses_nothing)),
        ("a planned failover of a shard costs a pause", play(cluster(), loses_nothing)),
        ("a primary that was demoted first gives a proof", play(sentinel(), is_demoted_first)),
        ("a late write hides a full resync", play(late_write, is_demoted_first)),
        ("Redis 6 gives a proof after a full resync", play(sentinel(), is_demoted_first_uncounted)),
        ("a second heir gets a proof", play(two_heirs, |it| has_two_heirs(it, true))),
        ("a proof ends the pause of a moved slot", play(cluster(), moves_a_paused_slot)),
        ("a clock that is far ahead gets a proof", play(sentinel(), is_far_ahead)),
        ("a former primary counts as never replaced", play(sentinel(), |it| returns(it, |_| ()))),
        ("a restart counts as a first replica", play(sentinel(), |it| returns(it, restart))),
        ("a reply counts for longer than the pause", play(long, outlasts_the_pause)),
        ("a slot pauses for less than its shard", play(two_lengths, loses_a_slot_record)),
        ("a new id makes a moved slot pause", play(young_cluster, moves_after_a_new_id)),
    ]
}

/// Plays the scene that violates `condition`, if it is one of `Condition::OF_SCENES`.
pub(crate) fn play_without(condition: Condition) -> Option<Outcome> {
    let plan = Plan { without: Some(condition), ..quiet_plan(FaultMix::Failovers, None) };
    Some(match condition {
        Condition::ClocksAgree => play(plan, is_slightly_ahead),
        Condition::PromotedFirst => play(plan, is_demoted_first_uncounted),
        Condition::OneHeir => play(plan, |it| has_two_heirs(it, false)),
        Condition::LastingBacklog => play(plan, |it| returns(it, World::free_backlog)),
        Condition::HolderReturns => super::starts::play_frozen_local_holder(),
        _ => return None,
    })
}

impl Worker {
    pub(super) async fn uses_the_lock(&self) {
        self.releases(self.acquires("before", BLOCK_TIME).await).await;
    }

    /// Uses the lock, and waits until the replicas have caught up and no pause can begin any more.
    pub(super) async fn warms_up(&self) {
        self.uses_the_lock().await;
        pause(&self.env, LONGEST * 3).await;
    }

    /// Cuts the process off from all servers for longer than any lease.
    fn goes_offline(&self) {
        self.with(|world| {
            for wire in world.wires_of(self.env.process) {
                world.lose_all(wire);
            }
            world.processes[self.env.process].offline_until = world.now + 10 * SECOND;
        });
    }

    /// Closes the connections of the process, which might notice a failover only seconds later.
    fn reconnects(&self) {
        self.with(|world| {
            for wire in world.wires_of(self.env.process) {
                world.close(wire, "the node was replaced");
            }
        });
    }

    pub(super) async fn holds_offline(&self) -> Option<HeldLock<SimEnv>> {
        let held = self.acquires("holder", BLOCK_TIME).await;
        assert!(held.is_some() || self.with(|world| world.plan.mutant.is_some()));
        self.goes_offline();
        held
    }
}

impl World {
    /// Makes the cluster node that has the lock's slot the target of the next fault.
    fn aim_at_owner(&mut self) {
        self.primary = self.owner_of(self.keys[0].slot());
    }

    /// Replaces the node that has the lock by a replica that lacks the grant and the keys `also`.
    fn lose_grant_in_cluster(&mut self, also: &[&[u8]]) {
        self.aim_at_owner();
        self.switch_shard_over();
        self.restart_replica(self.primary + self.plan.peers);
        let lock = self.keys[0].lock.as_bytes();
        drop(self.server().machine.command(&[&[b"DEL", lock], also].concat()));
    }
}

/// Lets the rival wait for two seconds, which is less than the holder's lease, and ends the scene.
pub(super) async fn competes([holder, rival, third]: [Worker; 3], held: Option<HeldLock<SimEnv>>) {
    rival.finishes(rival.acquires("rival", ms(2_000)).await).await;
    holder.finishes(held).await;
    third.finishes(None).await;
}

/// After a planned failover, and after a freed backlog, a free lock is granted without waiting.
async fn loses_nothing([first, second, third]: [Worker; 3]) {
    let planned = |world: &mut World| match world.plan.fault_mix {
        FaultMix::Slots => world.switch_shard_over(),
        _ => world.switch_over(NEW),
    };
    first.warms_up().await;
    if first.with(|world| world.plan.fault_mix == FaultMix::Slots) {
        first.with(World::aim_at_owner);
    }
    for (change, worker) in [(planned as fn(&mut World), &second), (World::free_backlog, &third)] {
        first.with(change);
        let held = worker.acquires("after", Duration::ZERO).await;
        if held.is_none() {
            let text = "a free lock was refused";
            worker.env.judge(|judge, world| judge.report(world, NO_NEEDLESS_PAUSE, text));
        }
        worker.finishes(held).await;
    }
    first.finishes(None).await;
}

/// The primary follows a replica that lacks the grant, and then that replica is promoted.
async fn is_demoted_first(actors: [Worker; 3]) {
    let [holder, rival, _] = &actors;
    rival.warms_up().await;
    holder.with(World::stop_replication);
    let held = holder.holds_offline().await;
    holder.with(|world| world.demote_first(NEW));
    competes(actors, held).await;
}

/// As `is_demoted_first`, with servers that report no byte counts.
async fn is_demoted_first_uncounted(actors: [Worker; 3]) {
    actors[0].with(|world| {
        for server in &world.servers {
            server.machine.change_replication(|it| it.received = None);
        }
    });
    is_demoted_first(actors).await;
}

/// One replica is promoted, grants the lock and dies. The other one is promoted from the first
/// primary, which was frozen all the time and now follows it.
async fn has_two_heirs(actors: [Worker; 3], rival_knows_both: bool) {
    let [holder, rival, third] = &actors;
    third.warms_up().await;
    holder.with(|world| {
        world.stop_replication();
        world.replace_primary();
    });
    if rival_knows_both {
        rival.uses_the_lock().await;
    }
    let held = holder.holds_offline().await;
    holder.with(|world| {
        world.replace_primary();
        assert_eq!(world.primary, OTHER);
        world.rejoin(OLD);
        world.sync(OLD);
    });
    competes(actors, held).await;
}

/// A slot leaves a node that has lost its grant, and its new node has a planned failover.
async fn moves_a_paused_slot(actors: [Worker; 3]) {
    let [holder, rival, _] = &actors;
    let migrate = |world: &mut World| world.migrate(world.keys[0].slot());
    // A slot's pause moves with it only if the clocks of both nodes roughly agree.
    rival.with(|world| world.servers[1].clock = world.servers[0].clock);
    rival.uses_the_lock().await;
    rival.with(migrate);
    rival.warms_up().await;
    let held = holder.holds_offline().await;
    holder.with(|world| world.lose_grant_in_cluster(&[]));
    for change in [migrate, World::switch_shard_over] {
        // This attempt records the slot's pause on the node that has the slot now.
        rival.reconnects();
        rival.releases(rival.acquires("early", ms(100)).await).await;
        rival.with(World::aim_at_owner);
        rival.with(change);
    }
    rival.reconnects();
    competes(actors, held).await;
}

/// A node that has never paused gets a new replication id. Then its slot moves to a node whose
/// clock is so far behind that the start of the slot's record looks recent.
async fn moves_after_a_new_id(actors: [Worker; 3]) {
    let [_, rival, _] = &actors;
    rival.with(|world| {
        world.aim_at_owner();
        let clock = world.server().clock;
        let target = &mut world.servers[(world.primary + 1) % world.plan.peers];
        target.clock = clock;
        target.clock.start -= 9 * SECOND;
        target.set_started(0);
    });
    pause(&rival.env, LONGEST * 3).await;
    rival.uses_the_lock().await;
    // The client reads the node again, instead of passing the former id on to the slot.
    pause(&rival.env, ms(200)).await;
    rival.with(World::free_backlog);
    rival.uses_the_lock().await;
    rival.with(|world| world.migrate(world.keys[0].slot()));
    rival.uses_the_lock().await;
    competes(actors, None).await;
}

/// Fails over, without a loss, to a replica whose clock is ahead by `lead`.
fn switch_over_to_clock_ahead(world: &mut World, lead: Nanos) {
    world.servers[NEW].clock.start += lead;
    world.switch_over(NEW);
}

/// By the clock of the new primary, the holder's lease has long ended.
async fn is_far_ahead(actors: [Worker; 3]) {
    let [holder, rival, _] = &actors;
    rival.warms_up().await;
    let held = holder.holds_offline().await;
    holder.with(|world| switch_over_to_clock_ahead(world, 10 * SECOND));
    competes(actors, held).await;
}

/// The new primary's clock is ahead by less than the proof detects, and by over 1 % of a lease.
async fn is_slightly_ahead(actors: [Worker; 3]) {
    let [holder, rival, _] = &actors;
    rival.warms_up().await;
    let held = holder.acquires_for(ms(1_000), "holder", BLOCK_TIME).await;
    holder.goes_offline();
    holder.with(|world| switch_over_to_clock_ahead(world, 40 * MILLISECOND));
    competes(actors, held).await;
}

/// The old primary is promoted again before it has any data of the new one. `then` follows at once.
async fn returns(actors: [Worker; 3], then: fn(&mut World)) {
    let [holder, _, third] = &actors;
    third.warms_up().await;
    holder.with(|world| {
        world.stop_replication();
        world.promote(NEW);
        world.end_connections(OLD);
    });
    let held = holder.holds_offline().await;
    holder.with(|world| {
        world.promote(OLD);
        then(world);
    });
    competes(actors, held).await;
}

/// Restarts the primary with its data, and without a previous replication id.
fn restart(world: &mut World) {
    world.begin_run(world.primary);
    world.free_backlog();
}

/// A lease is three times as long as the pause, and a failover loses it.
async fn outlasts_the_pause(actors: [Worker; 3]) {
    let [holder, rival, _] = &actors;
    rival.warms_up().await;
    holder.with(World::stop_replication);
    let held = holder.holds_offline().await;
    holder.with(World::replace_primary);
    competes(actors, held).await;
}

/// The rival declares a shorter `longest_lease` than the holder. A failover loses the grant and the
/// era record of its slot, so only the shard's record has the holder's length.
async fn loses_a_slot_record(actors: [Worker; 3]) {
    let [holder, ..] = &actors;
    holder.warms_up().await;
    let held = holder.holds_offline().await;
    holder.with(|world| world.lose_grant_in_cluster(&[&era_of(world.keys[0].slot())]));
    competes(actors, held).await;
}
