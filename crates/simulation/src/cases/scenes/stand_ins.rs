//! Scenes in which the lease of a Python block runs out, and the block works on.

use super::restarts::{KEY, OTHER, finish};
use super::{both, quiet_plan};
use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::judge::Guard;
use crate::mutant::Mutant;
use crate::plan::{FaultMix, Fleet, Plan};
use crate::run::{Outcome, play};
use crate::time::{Nanos, SECOND, ms, nanos};
use crate::world::World;
use crate::world::isolation::LookUp;
use crate::world::restarts::{Downtime, SurvivingData};
use crate::world::splits::Split;
use redismutex_core::Settings;
use redismutex_core::engine::{HeldLock, Lane};
use std::cell::Cell;
use std::time::Duration;

const LEASE: Duration = ms(7_000);
/// The holder is out of reach for this long, which outlasts its lease.
const ABSENCE: Duration = ms(9_000);
const OUTAGE: Downtime = Downtime { outage: 8 * SECOND, loading: 0 };
const LONG_LOAD: Downtime = Downtime { outage: SECOND / 2, loading: 10 * SECOND };
const STAND_IN: &[u8] = b"~stand-in:";

/// Runs each scene, and returns a description of the bug that it looks for, and its outcome.
pub fn play_stand_ins(mutant: Option<&'static Mutant>) -> Vec<(&'static str, Outcome)> {
    let plan = |fault_mix| Plan {
        keys: 2,
        longest_expiry: LEASE,
        has_fixed_latency: true,
        ends_with_recovery: false,
        fleet: Fleet { has_defaults: true, ..Fleet::default() },
        ..quiet_plan(fault_mix, mutant)
    };
    let single = || plan(FaultMix::Restarts);
    let behind_address = Plan { replicas: 2, is_behind_address: true, ..plan(FaultMix::Failovers) };
    let sentinel = Plan { is_behind_address: false, ..plan(FaultMix::Failovers) };
    let through = |plan, fault| play(plan, move |it| works_through(it, fault));
    vec![
        ("a rival starts after an outage", through(single(), |it| it.restart_for(OUTAGE))),
        ("a rival starts after a long load", through(single(), loads_for_long)),
        ("a rival starts after a slow failover", through(sentinel, fails_over_slowly)),
        (
            "a rival starts in a cluster",
            through(plan(FaultMix::Slots), |it| it.restart_for(OUTAGE)),
        ),
        ("a forced release is undone", play(single(), is_forced_out)),
        ("a program that has stopped keeps its lock", play(single(), learns_of_the_loss)),
        ("a guard outside a block has a stand-in", play(single(), is_in_no_block)),
        ("a stand-in follows a later grant", play(single(), returns_after_a_successor)),
        ("a stand-in displaces a plain lock", play(single(), meets_a_plain_lock)),
        ("a forgotten successor loses its lock", play(single(), meets_a_forgotten_successor)),
        ("a reclaim outlives its block", play(single(), ends_during_a_reclaim)),
        ("a stand-in outlasts max_hold", play(single(), reaches_max_hold)),
        ("a stand-in stays at a replaced primary", play(behind_address, follows_the_address)),
    ]
}

impl World {
    /// Restarts the lock's server with its data.
    fn restart_for(&mut self, downtime: Downtime) {
        if self.plan.fault_mix == FaultMix::Slots {
            self.primary = self.owner_of(self.keys[KEY].slot());
        }
        self.close_connections(self.primary);
        self.restart_in_place(SurvivingData::All, downtime);
    }

    /// The value of the lock's key at the primary.
    pub(crate) fn stored_holder(&self) -> Option<Vec<u8>> {
        self.server().set_time(self.now);
        self.server().machine.peek(self.keys[KEY].lock.as_bytes()).map(|(value, _)| value)
    }

    /// Runs `name` with the lock's key and `args` at the primary.
    pub(crate) fn run_on_lock(&self, name: &str, args: &[&str]) {
        self.server().set_time(self.now);
        let mut words = vec![name.as_bytes(), self.keys[KEY].lock.as_bytes()];
        words.extend(args.iter().map(|arg| arg.as_bytes()));
        drop(self.server().machine.command(&words));
    }

    pub(crate) fn disconnect(&mut self, process: usize, time: Nanos) {
        self.processes[process].offline_until = self.now + time;
        for wire in self.wires_of(process) {
            self.close_at_server(wire);
            self.close(wire, "the link is cut");
        }
    }
}

/// The holder is the slower one to reach the server after the load.
fn loads_for_long(world: &mut World) {
    world.restart_for(LONG_LOAD);
    world.disconnect(0, LONG_LOAD.outage + LONG_LOAD.loading + SECOND / 2);
}

/// The primary dies, and the Sentinels need longer than a lease to replace it.
fn fails_over_slowly(world: &mut World) {
    world.close_connections(world.primary);
    world.end_connections(world.primary);
    world.server_mut().down_until = Nanos::MAX;
    world.is_failing_over = true;
    world.schedule(world.now + nanos(ABSENCE), crate::world::Event::Promote);
}

impl Worker {
    async fn enters_block(&self, max_hold: Option<Duration>) -> HeldLock<SimEnv> {
        let settings = Settings { expiry: LEASE, max_hold, ..Settings::default() };
        let held = self.waits_for(KEY, "block", &settings).await.expect("the lock is free");
        self.env.begin_hold(KEY, Guard::Engine(held.lease().clone()), max_hold);
        self.env.judge(|judge, world| judge.allow_reclaims(world, ms(80_000), LEASE));
        held.lease().set_in_block(true);
        held
    }

    /// Is cut off for longer than its lease, and then has time to reclaim the key.
    async fn returns_late(&self) {
        self.with(|world| world.disconnect(self.env.process, nanos(ABSENCE)));
        pause(&self.env, ABSENCE + ms(2_000)).await;
    }

    /// Enters a block, and waits until that has a stand-in.
    async fn has_stand_in(&self, max_hold: Option<Duration>) -> HeldLock<SimEnv> {
        let held = self.enters_block(max_hold).await;
        self.returns_late().await;
        self.sees_stand_in(true, "a lost block has no stand-in");
        held
    }

    fn sees_stand_in(&self, is_expected: bool, otherwise: &str) {
        let holder = self.with(|world| world.stored_holder());
        self.checks(holder.is_some_and(|it| it.starts_with(STAND_IN)) == is_expected, otherwise);
    }

    pub(crate) fn checks(&self, holds: bool, otherwise: &str) {
        if !holds {
            let promise = "P9 (a lock lasts as long as its work)";
            self.env.judge(|judge, world| judge.report(world, promise, otherwise));
        }
    }
}

/// A rival waits from before the fault. The block outlasts the longest pause.
async fn works_through(workers: [Worker; 3], fault: fn(&mut World)) {
    const WORK: Duration = ms(75_000);
    let [holder, rival, director] = &workers;
    let held = holder.enters_block(None).await;
    let ends_at = Cell::new(Nanos::MAX);
    let works = async {
        pause(&director.env, ms(1_500)).await;
        director.with(fault);
        pause(&director.env, WORK).await;
        holder.checks(held.lease().loss().is_some(), "the lease has not run out");
        ends_at.set(director.with(|world| world.now));
        holder.releases(Some(held)).await;
    };
    let ((), next) = both(works, rival.acquires_for(LEASE, "rival", WORK * 2)).await;
    let turn = ends_at.get()..ends_at.get() + SECOND;
    let granted_at = next.as_ref().map(|it| it.lease().ends_at().earlier(LEASE));
    let granted_at = granted_at.map(|it| rival.with(|world| world.processes[1].clock.when(it)));
    let is_in_turn = granted_at.is_some_and(|it| turn.contains(&(it + SECOND / 10)));
    rival.checks(is_in_turn, "the rival has not got the lock at the end of the block");
    rival.releases(next).await;
    finish(&workers, None).await;
}

async fn is_forced_out(workers: [Worker; 3]) {
    let [holder, rival, _] = &workers;
    let held = holder.has_stand_in(None).await;
    pause(&holder.env, LEASE * 2).await;
    holder.sees_stand_in(true, "a stand-in is not renewed");
    rival.with(|world| world.run_on_lock("DEL", &[]));
    pause(&holder.env, LEASE / 2).await;
    holder.sees_stand_in(false, "a deleted stand-in has come back");
    holder.releases(Some(held)).await;
    finish(&workers, None).await;
}

async fn learns_of_the_loss(workers: [Worker; 3]) {
    let holder = &workers[0];
    let held = holder.has_stand_in(None).await;
    held.lease().dismiss_stand_in();
    pause(&holder.env, LEASE / 2).await;
    holder.sees_stand_in(false, "a stand-in goes on after the program knows of the loss");
    holder.releases(Some(held)).await;
    finish(&workers, None).await;
}

async fn is_in_no_block(workers: [Worker; 3]) {
    let holder = &workers[0];
    let held = holder.acquires_for(LEASE, "bare", LEASE).await;
    holder.returns_late().await;
    holder.sees_stand_in(false, "a guard outside a block has a stand-in");
    holder.releases(held).await;
    finish(&workers, None).await;
}

async fn returns_after_a_successor(workers: [Worker; 3]) {
    let [holder, successor, _] = &workers;
    let held = holder.enters_block(None).await;
    let succeeds = async {
        successor.releases(successor.acquires_for(LEASE, "successor", ABSENCE).await).await;
    };
    both(holder.returns_late(), succeeds).await;
    holder.sees_stand_in(false, "a stand-in follows a later grant");
    holder.releases(Some(held)).await;
    finish(&workers, None).await;
}

async fn meets_a_plain_lock(workers: [Worker; 3]) {
    let [holder, other, _] = &workers;
    let held = holder.enters_block(None).await;
    let sets_plain_lock = async {
        pause(&other.env, LEASE + ms(500)).await;
        other.with(|world| world.run_on_lock("SET", &["plain", "PX", "6000"]));
    };
    both(holder.returns_late(), sets_plain_lock).await;
    holder.sees_stand_in(false, "a stand-in has displaced a plain lock");
    pause(&holder.env, ms(4_000)).await;
    holder.sees_stand_in(true, "no stand-in follows a plain lock");
    holder.releases(Some(held)).await;
    finish(&workers, None).await;
}

/// The stand-in reaches the emptied server first. The judge notices if the successor loses its
/// lock.
async fn meets_a_forgotten_successor(workers: [Worker; 3]) {
    let [holder, successor, third] = &workers;
    let held = holder.enters_block(None).await;
    holder.with(|world| world.disconnect(holder.env.process, nanos(ABSENCE)));
    let next = successor.acquires_for(LEASE, "successor", ABSENCE).await;
    third.with(|world| {
        world.close_connections(world.primary);
        world
            .restart_in_place(SurvivingData::Nothing, Downtime { outage: SECOND / 10, loading: 0 });
        world.processes[successor.env.process].offline_until = world.now + 4 * SECOND;
    });
    pause(&third.env, ms(3_500)).await;
    holder.sees_stand_in(true, "the stand-in has not come first");
    pause(&third.env, ms(2_500)).await;
    holder.releases(Some(held)).await;
    third.releases(third.acquires_for(LEASE, "third", LEASE).await).await;
    successor.releases(next).await;
    finish(&workers, None).await;
}

/// The first reclaim reaches the server after the end of the block.
async fn ends_during_a_reclaim(workers: [Worker; 3]) {
    let [holder, _, director] = &workers;
    let held = holder.enters_block(None).await;
    pause(&director.env, ms(3_000)).await;
    director.with(|world| {
        let thaws_at = world.now + nanos(ABSENCE);
        world.pause_for(holder.env.process, nanos(ABSENCE));
        for wire in world.wires_of(holder.env.process) {
            let is_background = world.wires[wire].client.lane == Lane::Background;
            world.stall(wire, is_background, false, thaws_at + SECOND / 2);
        }
    });
    pause(&director.env, ABSENCE + ms(250)).await;
    holder.releases(Some(held)).await;
    pause(&director.env, ms(2_000)).await;
    holder.sees_stand_in(false, "a late reclaim has kept the key");
    finish(&workers, None).await;
}

async fn reaches_max_hold(workers: [Worker; 3]) {
    let holder = &workers[0];
    let held = holder.has_stand_in(Some(ms(14_000))).await;
    pause(&holder.env, ms(3_500)).await;
    holder.sees_stand_in(false, "a stand-in outlasts max_hold");
    holder.releases(Some(held)).await;
    finish(&workers, None).await;
}

/// The primary loses its replicas, and the address moves. Every client reaches both servers.
async fn follows_the_address(workers: [Worker; 3]) {
    let [holder, other, _] = &workers;
    let held = holder.has_stand_in(None).await;
    holder.with(|world| {
        let split = world.split_of(&[world.primary], 60 * SECOND);
        let split = Split { side: Some(0), failover: split.until, spares_clients: true, ..split };
        world.isolate(split, 0, LookUp::Moves { cache: 0 });
    });
    pause(&holder.env, ms(5_000)).await;
    other.with(World::elect);
    other.releases(other.takes(OTHER, LEASE, Duration::ZERO).await).await;
    pause(&holder.env, ms(15_000)).await;
    holder.sees_stand_in(true, "the stand-in has not reached the new primary");
    holder.releases(Some(held)).await;
    finish(&workers, None).await;
}
