//! Workers that use the engine to acquire, hold, extend, release, drop and leak locks.

use crate::clients::env::{SimEnv, pause, with_timeout};
use crate::clients::workload::Attempt;
use crate::judge::Guard;
use crate::plan::FaultMix;
use crate::time::ms;
use redismutex_core::engine::{
    Env as _, HeldLock, Lease, Lost, Servers, acquire, adopt, downgrade, extend, leak, release,
};
use std::sync::Arc;

/// A task that takes random locks through the engine.
#[derive(Clone)]
pub(crate) struct Worker {
    pub(crate) env: SimEnv,
    pub(crate) servers: Arc<Servers<SimEnv>>,
}

impl Worker {
    /// Acquires one lock after another until the run is over.
    pub(crate) async fn work(self) {
        while self.env.rest(ms(1)).await {
            let process = self.env.process;
            if self.env.draw(|rng, plan| plan.joins_flights(process) && rng.chance(0.8)) {
                self.use_flight().await;
            } else if self.env.draw(|rng, plan| plan.takes_several_keys(process) && rng.chance(0.4))
            {
                self.take_several().await;
            } else {
                self.take_one().await;
            }
        }
        self.env.sim.with(|world| world.finish_worker(self.env.process));
    }

    async fn take_one(&self) {
        let env = &self.env;
        let attempt = env.begin_attempt("t");
        let Attempt { key, keys, token, settings, giver, .. } = &attempt;
        let acquiring = async {
            let (servers, keys, token) = (self.servers.clone(), keys.clone(), token.clone());
            let begun = env.sim.with(|world| world.now);
            let held = match giver {
                None => acquire(servers, settings, keys, token).await,
                Some(giver) => adopt(servers, settings, keys, giver.clone(), token).await,
            };
            held.inspect_err(|why| env.judge(|judge, world| judge.on_refused(world, begun, why)))
        };
        let Some(held) = attempt.run(env, acquiring).await else {
            return env.ends_attempt(*key, token, false);
        };
        let guard = Guard::Engine(held.lease().clone());
        env.begin_hold(*key, guard.clone(), settings.max_hold);
        if let Some(reader) = env.begin_downgrade(&attempt, &guard) {
            let held = reader.run(env, downgrade(held)).await;
            env.ends_attempt(*key, token, false);
            return self.hold_reader(&reader, held).await;
        }
        let may_be_timed = !settings.renew && settings.max_hold.is_none();
        if env.draw(|rng, plan| may_be_timed && plan.has_token_holders && rng.chance(0.5)) {
            self.hold_by_token(*key, held).await;
            return env.ends_attempt(*key, token, true);
        }
        let is_leaked = match env.draw(|_, plan| may_be_timed && plan.has_timed_locks) {
            true => self.hold_timed(*key, held).await,
            false => self.hold(*key, held).await,
        };
        env.ends_attempt(*key, token, is_leaked);
    }

    /// Holds the read lock of a downgrade, if that has succeeded.
    async fn hold_reader(&self, reader: &Attempt, held: Option<HeldLock<SimEnv>>) {
        let (env, Attempt { key, token, settings, .. }) = (&self.env, reader);
        let Some(held) = held else { return env.ends_attempt(*key, token, false) };
        env.sim.with(|world| world.tally.downgrades += 1);
        env.begin_hold(*key, Guard::Engine(held.lease().clone()), settings.max_hold);
        let is_leaked = self.hold(*key, held).await;
        env.ends_attempt(*key, token, is_leaked);
    }

    /// Returns whether the lock was leaked.
    async fn hold(&self, key: usize, mut held: HeldLock<SimEnv>) -> bool {
        let env = &self.env;
        let expiry = held.lease().expiry();
        let is_block =
            env.draw(|_, plan| plan.has_blocks && !plan.runs_released_scripts(env.process));
        held.lease().set_in_block(is_block);
        for _ in 0..env.draw(|rng, _| 1 + rng.below(3)) {
            let time = env.draw(|rng, _| rng.between(ms(1), expiry.mul_f64(1.2)));
            if with_timeout(env, time, Lost::of(held.lease())).await.is_some() {
                env.note(|| format!("notices that {} is lost", held.lease().token));
                if is_block {
                    self.work_on(held.lease()).await;
                }
                break;
            }
            // Sometimes extend again at once, to race with a cancelled extension still in flight.
            while env.draw(|rng, _| rng.chance(0.25)) {
                let (length, timeout) = env.begin_extension(key, &held.lease().token);
                env.cancel_after(timeout, extend(&mut held, length)).await;
            }
        }
        let (choice, brief) = env.draw(|rng, _| (rng.below(20), rng.between(ms(1) / 20, ms(50))));
        let leaks = env.draw(|_, plan| match plan.fault_mix {
            FaultMix::Calm => 0,
            FaultMix::Deadly => 7,
            _ => 1,
        });
        let (token, lease) = (held.lease().token.clone(), held.lease().clone());
        env.begin_release(&Guard::Engine(lease));
        let has_own_key = env.draw(|_, plan| plan.is_outsider(env.process));
        let is_given = choice == 13 && leaks == 1 && !has_own_key;
        match choice {
            _ if choice < leaks => leak(held),
            _ if is_given => {
                env.note(|| format!("offers {token} for adoption"));
                leak(held);
                env.sim.with(|world| world.given.push((key, token)));
            }
            7..9 => drop(held),
            9 | 10 => held.release_later(),
            11 | 12 => drop(with_timeout(env, brief, release(Box::new(held))).await),
            _ => self.release(held).await,
        }
        choice < leaks || is_given
    }

    /// Stays in the block of a lost lock, as a Python program does.
    async fn work_on(&self, lease: &Lease) {
        let env = &self.env;
        let time = env.draw(|rng, _| rng.between(ms(1), lease.expiry().min(ms(10_000)) * 2));
        env.judge(|judge, world| judge.allow_reclaims(world, time, lease.expiry()));
        pause(env, time / 2).await;
        if env.draw(|rng, _| rng.chance(0.2)) {
            lease.dismiss_stand_in();
        }
        pause(env, time / 2).await;
    }

    pub(super) async fn release(&self, held: HeldLock<SimEnv>) {
        let (env, lease) = (&self.env, held.lease().clone());
        let outcome = release(Box::new(held)).await;
        let in_lease = env.now() < lease.deadline() && lease.loss().is_none();
        env.judge(|judge, world| {
            judge.on_released(world, env.process, &lease.token, in_lease, &outcome);
        });
    }
}
