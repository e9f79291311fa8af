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
use crate::world::splits::{DEFAULT_DOWN_AFTER, Split};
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
pub(super) fn play_all(mutant: Option<&'static Mutant>) -> [(&'static str, Outcome); 13] {
    let plan = || quiet_plan(FaultMix::Failovers, mutant);
    let hellos = |arrival| play(plan(), |it| hears_old_hellos(it, arrival));
    [
        ("an isolated primary grants", play(plan(), |it| is_isolated(it, |_| {}))),
        ("one of two replicas confirms", play(plan(), |it| is_isolated(it, with_a_replica))),
        ("a patient Sentinel confirms", play(plan(), |it| is_isolated(it, with_uneven_settings))),
        ("a forced failover is missed", play(plan(), |it| is_isolated(it, with_forced_failover))),
        ("a restarted Sentinel confirms", play(plan(), |it| is_isolated(it, with_a_restart))),
        ("a ping counts as news", play(plan(), |it| is_isolated(it, with_early_pings))),
        ("an old hello counts as news", hellos(Arrival::BeforeCut)),
        ("an old hello misleads a client of one Sentinel", hellos(Arrival::DuringCut)),
        ("an old hello misleads a new client", hellos(Arrival::AfterHellos)),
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
    let rival = async {
        // A restart that is planned for later comes now, when it could mislead `stale`.
        stale.with(|world| {
            let restart = world.split.as_mut().and_then(|split| split.restart.as_mut());
            restart.into_iter().for_each(|restart| *restart = world.now);
        });
        stale.finishes(stale.acquires("stale", ms(300)).await).await;
    };
    holder.keeps_the_lock(rival).await;
    idle.finishes(None).await;
}

/// The primary is cut off together with a client and a Sentinel.
async fn is_isolated(actors: [Worker; 3], vary: fn(&mut Split)) {
    let [stale, ..] = &actors;
    stale.releases(stale.acquires("before", BLOCK_TIME).await).await;
    let side = Some(stale.env.process % 2);
    stale.with(|world| {
        let mut split = Split { side, ..world.split_of(&[OLD], LENGTH) };
        vary(&mut split);
        world.begin_split(split);
    });
    pause(&stale.env, BLOCK_TIME).await;
    competes(actors).await;
}

fn with_a_replica(split: &mut Split) {
    split.servers.push(REPLICA);
}

fn with_uneven_settings(split: &mut Split) {
    split.down_after = DEFAULT_DOWN_AFTER;
}

fn with_forced_failover(split: &mut Split) {
    (split.down_after, split.failover) = (DEFAULT_DOWN_AFTER, split.since);
}

fn with_a_restart(split: &mut Split) {
    split.restart = Some(split.until);
}

fn with_early_pings(split: &mut Split) {
    split.pings_resume = split.since + 6 * SECOND;
}

/// When the process on the old primary's side first reads a Sentinel.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Arrival {
    BeforeCut,
    DuringCut,
    AfterHellos,
}

/// The isolated Sentinel gets its peers' replies, and hellos from before the failover.
async fn hears_old_hellos([stale, holder, idle]: [Worker; 3], arrival: Arrival) {
    let first = if arrival == Arrival::BeforeCut { &stale } else { &holder };
    first.releases(first.acquires("before", BLOCK_TIME).await).await;
    let side = Some(stale.env.process % 2);
    stale.with(|world| world.begin_split(Split { side, ..world.split_of(&[OLD], LENGTH) }));
    pause(&stale.env, BLOCK_TIME).await;
    let rival = async {
        stale.with(|world| {
            if arrival != Arrival::BeforeCut {
                world.processes[stale.env.process].known.readings.clear();
            }
            if arrival != Arrival::AfterHellos {
                world.read_sentinels(stale.env.process);
            }
            let split = world.split.as_mut().expect("the partition lasts");
            (split.pings_resume, split.old_hellos) = (world.now, Some(world.now));
        });
        stale.finishes(stale.acquires("stale", ms(300)).await).await;
    };
    holder.keeps_the_lock(rival).await;
    idle.finishes(None).await;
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
pub(super) fn silence_the_sentinels(world: &mut World) {
    // Longer than any scene: the end of a split makes the old primary a young replica.
    world.begin_split(Split { deaf: Some(0), ..world.split_of(&[], 2 * LENGTH) });
}
