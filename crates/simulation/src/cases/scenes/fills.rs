//! Scenes in which the holder of a bare majority fills its missing vote.

use super::{LONGEST, quiet_plan};
use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::judge::Guard;
use crate::mutant::Mutant;
use crate::plan::{FaultMix, Plan};
use crate::run::{Outcome, play};
use crate::time::{ms, nanos};
use redismutex_core::Settings;
use redismutex_core::engine::{Env as _, HeldLock, HoldMode, Lane, adopt, extend, leak};
use std::time::Duration;

/// What overtakes a fill.
#[derive(Clone, Copy, Debug)]
enum Interruption {
    Release,
    ForcedRelease,
    Adoption,
    Shortening,
}

/// Plays the scenes of fills, and returns each with a description of its failure.
pub fn play_fills(mutant: Option<&'static Mutant>) -> Vec<(&'static str, Outcome)> {
    let plan = Plan { has_fixed_latency: true, ..quiet_plan(FaultMix::Quorum, mutant) };
    let mut outcomes = vec![
        ("a contested lock keeps its bare majority", play(plan.clone(), fills_after_a_rival)),
        ("a lock that needs no fill sends requests", play(plan.clone(), stays_silent)),
    ];
    use Interruption::{Adoption, ForcedRelease, Release, Shortening};
    for interruption in [Release, ForcedRelease, Adoption, Shortening] {
        // A round trip takes 2 ms, so this meets every step of the first fill.
        for after in (46..76).step_by(2) {
            let outcome = play(plan.clone(), |it| is_overtaken(it, interruption, ms(after)));
            outcomes.push(("a fill that is overtaken leaves its vote behind", outcome));
        }
    }
    outcomes
}

impl Worker {
    fn changes_lock(&self, server: usize, command: &[u8], args: &[&[u8]]) {
        self.with(|world| {
            let (lock, server) = (world.keys[0].lock.as_bytes(), &world.servers[server]);
            server.set_time(world.now);
            drop(server.machine.command(&[&[command, lock], args].concat()));
        });
    }

    /// Takes the lock while the last server has another token, which is then deleted.
    async fn wins_bare_majority(&self) -> HeldLock<SimEnv> {
        self.changes_lock(2, b"SET", &[b"a rival"]);
        let held = self.acquires("holder", ms(1_000)).await;
        self.changes_lock(2, b"DEL", &[]);
        held.expect("two servers are free")
    }

    fn votes_of(&self, token: &str) -> usize {
        self.with(|world| {
            let lock = world.keys[0].lock.as_bytes();
            world.servers.iter().for_each(|server| server.set_time(world.now));
            let holders = world.servers.iter().map(|it| it.machine.command(&[b"GET", lock]));
            holders.filter(|it| *it == redismutex_testkit::Reply::Bulk(token.into())).count()
        })
    }

    fn expects(&self, holds: bool, failure: &str) {
        if !holds {
            self.env.judge(|judge, world| judge.report(world, "P14 (a majority decides)", failure));
        }
    }
}

/// The rival's try gives the last server a greater fence than the holder's.
async fn fills_after_a_rival([rival, holder, third]: [Worker; 3]) {
    let held = holder.wins_bare_majority().await;
    let deadline = held.lease().deadline();
    pause(&holder.env, ms(10)).await;
    rival.finishes(rival.acquires("rival", ms(0)).await).await;
    // The last server's clock may be behind, so its fence is raised here.
    let record = format!("{} 5 rival", held.fence().map_or(0, |fence| fence.0) + 1);
    holder.with(|world| {
        let set: [&[u8]; 5] = [b"SET", world.keys[0].grant(), record.as_bytes(), b"PX", b"60000"];
        drop(world.servers[2].machine.command(&set));
    });
    holder.expects(holder.votes_of("holder") == 2, "the scene has no missing vote");
    pause(&holder.env, ms(300)).await;
    holder.expects(holder.votes_of("holder") == 3, "the missing vote was not filled");
    holder.expects(held.lease().deadline() == deadline, "a fill moved the deadline");
    holder.env.begin_release(&Guard::Engine(held.lease().clone()));
    leak(held);
    pause(&holder.env, holder.env.now().until(deadline) + ms(80)).await;
    holder.expects(holder.votes_of("holder") == 0, "the filled vote outlasts the lease");
    holder.finishes(None).await;
    third.finishes(None).await;
}

/// Neither a bare lock nor an uncontested lock is filled.
async fn stays_silent([first, holder, third]: [Worker; 3]) {
    let is_silent = async || {
        pause(&holder.env, ms(10)).await;
        let before = holder.with(|world| world.tally.requests);
        pause(&holder.env, ms(500)).await;
        holder.with(|world| world.tally.requests) == before
    };
    let mut held = holder.wins_bare_majority().await;
    held.set_mode(HoldMode::Bare);
    holder.expects(is_silent().await, "a bare lock sent a request");
    held.set_mode(HoldMode::InBlock);
    pause(&holder.env, ms(100)).await;
    holder.expects(holder.votes_of("holder") == 3, "a timed lock was not filled in its block");
    holder.releases(Some(held)).await;
    pause(&holder.env, ms(500)).await;
    let held = holder.acquires("uncontested", ms(1_000)).await;
    holder.expects(is_silent().await, "an uncontested lock sent a request");
    holder.finishes(held).await;
    first.finishes(None).await;
    third.finishes(None).await;
}

/// From `after` on, the fill's requests to the last server are delayed until after `interruption`.
async fn is_overtaken(workers: [Worker; 3], interruption: Interruption, after: Duration) {
    let [other, holder, third] = &workers;
    let mut held = holder.wins_bare_majority().await;
    held.set_renewal(false);
    pause(&holder.env, after).await;
    holder.with(|world| {
        for wire in world.wires_of(holder.env.process) {
            if world.wires[wire].server == 2 && world.wires[wire].client.lane == Lane::Background {
                world.stall(wire, true, false, world.now + nanos(ms(50)));
            }
        }
    });
    pause(&holder.env, ms(2)).await;
    holder.env.begin_release(&Guard::Engine(held.lease().clone()));
    let kept = match interruption {
        Interruption::Release => {
            holder.releases(Some(held)).await;
            None
        }
        Interruption::ForcedRelease => {
            (0..3).for_each(|server| other.changes_lock(server, b"DEL", &[]));
            Some(held)
        }
        Interruption::Adoption => {
            let keys = held.lease().keys.clone();
            let settings = Settings { expiry: LONGEST, ..Settings::default() };
            leak(held);
            let adopted =
                adopt(other.servers.clone(), &settings, keys, "holder".into(), "heir".into()).await;
            other.expects(adopted.is_ok(), "the lock could not be adopted");
            adopted.ok()
        }
        Interruption::Shortening => {
            extend(&mut held, ms(300)).await;
            Some(held)
        }
    };
    pause(&holder.env, ms(500)).await;
    let failure = format!("a vote is left by {interruption:?} after {after:?}");
    holder.expects(holder.votes_of("holder") == 0, &failure);
    drop(kept);
    for worker in [other, holder, third] {
        worker.finishes(None).await;
    }
}
