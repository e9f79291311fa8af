//! Scenes in which a Sentinel service is partitioned or loses a host, with the default settings.

use super::{LONGEST, quiet_plan};
use crate::clients::env::pause;
use crate::clients::worker::Worker;
use crate::judge::ONE_DEAD_HOST;
use crate::mutant::Mutant;
use crate::plan::FaultMix;
use crate::run::{Outcome, play};
use crate::time::{Nanos, SECOND, ms};
use crate::world::World;
use crate::world::splits::Split;
use redismutex_core::engine::Env as _;
use std::time::Duration;

const OLD: usize = 0;
const NEW: usize = 1;
const REPLICA: usize = 2;
/// This block time exceeds the failover pause.
const BLOCK_TIME: Duration = ms(8_000);
/// Longer than any scene.
const LENGTH: Nanos = 40 * SECOND;

/// Runs each scene, and returns a description of the bug that it looks for, and its outcome.
pub(super) fn play_all(mutant: Option<&'static Mutant>) -> [(&'static str, Outcome); 6] {
    let plan = || quiet_plan(FaultMix::Failovers, mutant);
    [
        ("an isolated primary grants", play(plan(), |it| is_isolated(it, &[OLD]))),
        ("one of two replicas confirms", play(plan(), |it| is_isolated(it, &[OLD, REPLICA]))),
        ("a client without Sentinels misses a failover", play(plan(), is_replaced_unheard)),
        ("a dead replica stops locks", play(plan(), |it| goes_on(it, lose_a_replica))),
        ("a dead primary stops locks", play(plan(), |it| goes_on(it, World::replace_primary))),
        ("silent Sentinels stop locks", play(plan(), |it| goes_on(it, silence_the_sentinels))),
    ]
}

impl Worker {
    /// Takes the lock, and checks that it is still valid after several renewals.
    async fn keeps_the_lock(&self, meanwhile: impl Future<Output = ()>) {
        let held = self.acquires("holder", BLOCK_TIME).await;
        pause(&self.env, LONGEST * 2).await;
        if !held.as_ref().is_some_and(|it| it.lease().is_valid(self.env.now())) {
            let text = "the primary granted or renewed no lock";
            self.env.judge(|judge, world| judge.report(world, ONE_DEAD_HOST, text));
        }
        meanwhile.await;
        self.finishes(held).await;
    }
}

/// `stale` asks the old primary for the lock that `holder` has on the new one.
async fn competes([stale, holder, idle]: [Worker; 3]) {
    let rival = async { stale.finishes(stale.acquires("stale", ms(300)).await).await };
    holder.keeps_the_lock(rival).await;
    idle.finishes(None).await;
}

/// `servers` are cut off together with a client and a Sentinel.
async fn is_isolated(actors: [Worker; 3], servers: &'static [usize]) {
    let [stale, ..] = &actors;
    stale.releases(stale.acquires("before", BLOCK_TIME).await).await;
    let side = Some(stale.env.process % 2);
    stale.with(|world| world.begin_split(Split { side, ..world.split_of(servers, LENGTH) }));
    pause(&stale.env, BLOCK_TIME).await;
    competes(actors).await;
}

/// `SENTINEL FAILOVER` promotes one replica, while the other still follows the old primary.
async fn is_replaced_unheard(actors: [Worker; 3]) {
    let [stale, ..] = &actors;
    stale.releases(stale.acquires("before", BLOCK_TIME).await).await;
    stale.with(|world| {
        silence_the_sentinels(world);
        world.servers[REPLICA].cut_off_until = world.now + LENGTH;
        world.promote(NEW);
    });
    competes(actors).await;
}

/// The first process keeps locking long after `fault`.
async fn goes_on([first, second, third]: [Worker; 3], fault: fn(&mut World)) {
    first.releases(first.acquires("before", BLOCK_TIME).await).await;
    first.with(fault);
    pause(&first.env, BLOCK_TIME).await;
    first.keeps_the_lock(async {}).await;
    second.finishes(None).await;
    third.finishes(None).await;
}

fn lose_a_replica(world: &mut World) {
    world.begin_split(world.split_of(&[REPLICA], LENGTH));
}

/// The first process hears no Sentinel any more.
fn silence_the_sentinels(world: &mut World) {
    world.begin_split(Split { deaf: Some(0), ..world.split_of(&[], LENGTH) });
}
