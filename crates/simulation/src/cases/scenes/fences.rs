//! A scene in which holders follow each other on a quorum whose first server's clock is ahead.

use super::quiet_plan;
use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::judge::Guard;
use crate::mutant::Mutant;
use crate::plan::FaultMix;
use crate::run::{Outcome, play};
use crate::time::{SECOND, ms};
use redismutex_core::engine::{Env as _, HeldLock, extend, extend_timed, leak, write};
use redismutex_core::external::RetriedWrite;
use std::time::Duration;

/// A lease that ends long before the other clocks have caught up.
const SHORT: Duration = ms(40);

/// How a holder gives up its lock.
#[derive(Clone, Copy, Debug)]
enum Ending {
    Release,
    Drop,
    MinHold,
    Extend,
    ExtendTimed,
    ByToken,
}

/// Plays the scene, and returns it with a description of its failure.
pub(super) fn play_majorities(mutant: Option<&'static Mutant>) -> (&'static str, Outcome) {
    let plan = quiet_plan(FaultMix::Quorum, mutant);
    ("a fence falls when another majority votes", play(plan, change_majorities))
}

/// One holder takes its fence from the fast clock, and the next one from the two others.
async fn change_majorities(workers: [Worker; 3]) {
    use Ending::{ByToken, Drop, Extend, ExtendTimed, MinHold};
    let [first, second, _] = &workers;
    first.with(|world| {
        let latest = world.servers.iter().map(|it| it.clock.start).max().unwrap_or_default();
        world.servers.iter_mut().for_each(|it| it.clock.start = latest);
        world.servers[0].clock.start += SECOND / 2;
    });
    for ending in [Ending::Release, Drop, MinHold, Extend, ExtendTimed, ByToken] {
        for (holder, next) in [(first, second), (second, first)] {
            let token = format!("{ending:?}{}", holder.env.process);
            let Some(held) = holder.acquires_without(2, &token).await else { continue };
            let before = held.fence();
            holder.ends(held, ending).await;
            let held = next.acquires_without(0, &format!("after{token}")).await;
            let after = held.as_ref().and_then(HeldLock::fence);
            holder.env.judge(|judge, world| {
                if after <= before {
                    let text = format!("{after:?} follows {before:?} after {ending:?}");
                    judge.report(world, "P8 (fences grow)", &text);
                }
            });
            next.releases(held).await;
        }
    }
    for worker in &workers {
        worker.finishes(None).await;
    }
}

impl Worker {
    /// Takes the free lock while a rival has the vote of `server`.
    async fn acquires_without(&self, server: usize, token: &str) -> Option<HeldLock<SimEnv>> {
        pause(&self.env, SHORT * 3).await;
        self.with(|world| {
            let (lock, server) = (world.keys[0].lock.as_bytes(), &world.servers[server]);
            server.set_time(world.now);
            drop(server.machine.command(&[b"SET", lock, b"rival", b"PX", b"100"]));
        });
        let held = self.acquires(token, ms(1_000)).await;
        if held.is_none() {
            let text = format!("{token} did not get two free votes");
            self.env.judge(|judge, world| judge.report(world, "P14 (a majority decides)", &text));
        }
        held
    }

    async fn ends(&self, mut held: HeldLock<SimEnv>, ending: Ending) {
        let (lease, now) = (held.lease().clone(), self.env.now());
        if matches!(ending, Ending::Release) {
            return self.releases(Some(held)).await;
        }
        self.env.begin_release(&Guard::Engine(lease.clone()));
        match ending {
            Ending::Release | Ending::Drop => {}
            Ending::MinHold => lease.keep_for(now, SHORT),
            Ending::Extend => {
                extend(&mut held, SHORT).await;
                leak(held);
            }
            Ending::ExtendTimed => {
                drop(extend_timed(&mut held, SHORT).await);
                leak(held);
            }
            Ending::ByToken => {
                leak(held);
                let (keys, until) = (&lease.keys, now + ms(1_000));
                let release =
                    RetriedWrite::set_lease(keys.lock.as_bytes(), &lease.token, None, until);
                let release = release.expect("the key is valid").with_fence(lease.fence);
                drop(write(&self.servers, release, keys.fence_retention).await);
            }
        }
    }
}
