//! Scenes with Python's `Lock` outside a block, which other clients may release or shorten.

use super::restarts::{self, KEY, LEASE, finish};
use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::mutant::Mutant;
use crate::plan::Plan;
use crate::run::{Outcome, play};
use crate::time::{SECOND, ms};
use crate::world::restarts::{Downtime, SurvivingData};
use redismutex_core::Instant;
use redismutex_core::Settings;
use redismutex_core::engine::{HeldLock, HoldMode, extend_timed, leak, write};
use redismutex_core::external::RetriedWrite;
use std::time::Duration;

/// This outlasts every pause.
const TIMEOUT: Duration = ms(200_000);

/// Runs each scene, and returns a description of the bug that it looks for, and its outcome.
pub fn play_bare_locks(mutant: Option<&'static Mutant>) -> Vec<(&'static str, Outcome)> {
    let plan = || Plan { longest_expiry: TIMEOUT, ..restarts::plan(mutant) };
    vec![
        ("a living holder is not restored", play(plan(), outlasts_the_pause)),
        ("a clean restart undoes a release", play(plan(), is_released_before_a_restart)),
        ("a lock that was seen to be gone comes back", play(plan(), is_released_long_before)),
        ("a shortened lock is lengthened", play(plan(), is_shortened)),
        ("a revived lock exposes its successor", play(plan(), is_revived_beside_a_successor)),
        ("a heartbeat no longer restores", play(plan(), loses_its_extension)),
    ]
}

impl Worker {
    /// Takes a lock that the judge does not track, because its holder does not hear of its end.
    async fn takes_bare(&self, expiry: Duration) -> HeldLock<SimEnv> {
        let settings = Settings { expiry, renew: false, ..Settings::default() };
        let mut held = self.waits_for(KEY, "bare", &settings).await.expect("the lock is free");
        held.set_mode(HoldMode::Bare);
        self.env.ends_attempt(KEY, &held.lease().token, true);
        held
    }

    async fn releases_bare(&self) {
        let keys = self.with(|world| world.keys[KEY].clone());
        let release = RetriedWrite::by_token(keys.lock.as_bytes(), "bare", None, Instant::NEVER);
        drop(write(&self.servers, release.expect("the key is valid"), keys.fence_retention).await);
    }

    /// Restarts the server, and gives the holders time to return.
    async fn restarts(&self, kept: SurvivingData) {
        self.with(|world| {
            world.close_connections(world.primary);
            world.restart_in_place(kept, Downtime { outage: SECOND / 10, loading: 0 });
        });
        pause(&self.env, ms(2_000)).await;
    }

    fn sees_bare(&self, is_expected: bool, otherwise: &str) {
        let is_there = self.with(|world| world.stored_holder()).is_some_and(|it| it == b"bare");
        self.checks(is_there == is_expected, otherwise);
    }
}

async fn end(workers: &[Worker; 3], held: HeldLock<SimEnv>) {
    leak(held);
    workers[1].with(|world| world.run_on_lock("DEL", &[]));
    finish(workers, None).await;
}

/// The restart comes when the grant's own reply has long ceased to count.
async fn outlasts_the_pause(workers: [Worker; 3]) {
    let [holder, rival, _] = &workers;
    let held = holder.takes(KEY, TIMEOUT, Duration::ZERO).await;
    pause(&holder.env, ms(70_000)).await;
    rival.restarts(SurvivingData::Nothing).await;
    let second = rival.takes(KEY, LEASE, ms(70_000)).await;
    rival.checks(second.is_none(), "a rival has got the lock");
    rival.releases(second).await;
    holder.releases(held).await;
    finish(&workers, None).await;
}

async fn is_released_before_a_restart(workers: [Worker; 3]) {
    let [holder, other, _] = &workers;
    let held = holder.takes_bare(TIMEOUT).await;
    other.releases_bare().await;
    other.restarts(SurvivingData::All).await;
    holder.sees_bare(false, "a released lock has come back");
    end(&workers, held).await;
}

async fn is_released_long_before(workers: [Worker; 3]) {
    let [holder, other, _] = &workers;
    let held = holder.takes_bare(TIMEOUT).await;
    other.releases_bare().await;
    pause(&other.env, ms(25_000)).await;
    other.restarts(SurvivingData::Nothing).await;
    holder.sees_bare(false, "a lock that was seen to be gone has come back");
    end(&workers, held).await;
}

/// A confirmation and a restore both meet the shorter lease.
async fn is_shortened(workers: [Worker; 3]) {
    let [holder, other, _] = &workers;
    let held = holder.takes_bare(TIMEOUT).await;
    other.with(|world| world.run_on_lock("PEXPIRE", &["30000"]));
    pause(&other.env, ms(25_000)).await;
    other.restarts(SurvivingData::All).await;
    holder.sees_bare(true, "the lock has ended early");
    pause(&other.env, ms(4_000)).await;
    holder.sees_bare(false, "a shortened lock was lengthened");
    end(&workers, held).await;
}

/// The crash undoes a release, and hides the successor, which is frozen. The revived lock is then
/// released again. The judge notices if that lets a third client in.
async fn is_revived_beside_a_successor(workers: [Worker; 3]) {
    let [holder, successor, third] = &workers;
    let held = holder.takes_bare(TIMEOUT).await;
    third.releases_bare().await;
    let next = successor.takes(KEY, LEASE, Duration::ZERO).await;
    third.with(|world| world.pause_for(successor.env.process, 10 * SECOND));
    third.restarts(SurvivingData::Nothing).await;
    holder.sees_bare(true, "the lock was not revived");
    third.releases_bare().await;
    third.releases(third.takes(KEY, LEASE, ms(1_000)).await).await;
    pause(&third.env, ms(10_000)).await;
    successor.releases(next).await;
    end(&workers, held).await;
}

/// The snapshot has the grant, whose first lease is over. That looks like a release.
async fn loses_its_extension(workers: [Worker; 3]) {
    let [holder, other, _] = &workers;
    let mut held = holder.takes_bare(ms(5_000)).await;
    let file = other.with(|world| world.snapshot());
    drop(extend_timed(&mut held, TIMEOUT).await);
    other.with(|world| world.server_mut().disk = Some(file));
    pause(&other.env, ms(6_000)).await;
    other.restarts(SurvivingData::OldData).await;
    holder.sees_bare(false, "a lock that the server has seen end has come back");
    drop(extend_timed(&mut held, TIMEOUT).await);
    holder.sees_bare(true, "a heartbeat has not restored the lock");
    end(&workers, held).await;
}
