//! Drives `machine::AcquireAll` over the engine, and holds the locks that it acquires.
//!
//! In about one run of five, the engine's workers also drive the state machine of `acquire_all`,
//! with keys that they name in any order and repeat. The judge checks that no waits form a cycle,
//! that a call which succeeds has one valid guard for each key, and that any other call leaves no
//! lock behind. Every other promise applies to each key. Unlike the library, these workers send
//! their first tries one after another, and notice the loss of an earlier key only when the wait
//! ends.

use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::clients::workload::Attempt;
use crate::judge::Guard;
use crate::time::ms;
use redismutex_core::Settings;
use redismutex_core::engine::{
    AcquireError, Env as _, ExtendOutcome, HeldLock, acquire, extend, release,
};
use redismutex_core::machine::{AcquireAll, AcquireAllStep};
use std::time::Duration;

/// The index in `World::keys`, and the lock.
type Held = (usize, HeldLock<SimEnv>);

impl Worker {
    /// Acquires random keys, which are named in any order and may repeat.
    pub(super) async fn take_several(&self) {
        let env = &self.env;
        let settings = env.random_settings();
        let keys: Vec<_> = env.draw(|rng, plan| (0..4).map(|_| rng.below(plan.keys)).collect());
        let name = |key: &usize| env.sim.with(|world| world.keys[*key].lock.as_bytes().to_vec());
        let names: Vec<_> = keys.iter().map(name).collect();
        let mut machine = AcquireAll::new(&names, &settings, env.now()).expect("there are keys");
        if env.draw(|rng, _| rng.chance(0.5)) {
            machine = machine.one_by_one();
        }
        env.note(|| format!("wants all of {keys:?}"));
        let (mut held, mut has_failed) = (Vec::new(), false);
        loop {
            // An error says whether the server answers.
            let result = match machine.step(env.now(), held.len()) {
                AcquireAllStep::TryAll => {
                    let order: Vec<_> = machine.order().iter().map(|index| keys[*index]).collect();
                    held = self.try_all(&order, &settings).await;
                    Ok(())
                }
                AcquireAllStep::Acquire { index, wait, renew, .. } => {
                    let settings = Settings { wait, renew, ..settings.clone() };
                    let holding = held.iter().map(|(key, _)| *key).collect();
                    self.take_next(keys[index], settings, holding).await.map(|it| held.push(it))
                }
                AcquireAllStep::SetRenewal { count, renew } => {
                    held[..count].iter_mut().for_each(|(_, lock)| lock.set_renewal(renew));
                    Ok(())
                }
                AcquireAllStep::Extend { count, expiry } => {
                    self.extend_all(&mut held[..count], expiry).await
                }
                AcquireAllStep::Verify => {
                    let is_valid = held.iter().all(|(_, lock)| lock.lease().is_valid(env.now()));
                    if is_valid { Ok(()) } else { Err(true) }
                }
                AcquireAllStep::Release => {
                    self.release_all(std::mem::take(&mut held)).await;
                    Ok(())
                }
                AcquireAllStep::Done => break,
            };
            if let Err(server_answers) = result {
                machine.failed(server_answers);
                has_failed = true;
            }
        }
        if has_failed {
            return held.into_iter().for_each(|lock| self.give_back(lock));
        }
        let guards = held.iter().map(|(key, lock)| (*key, Guard::Engine(lock.lease().clone())));
        let guards: Vec<_> = guards.collect();
        env.judge(|judge, world| judge.on_acquired_all(world, env.process, &keys, &guards));
        pause(env, env.draw(|rng, _| rng.between(ms(1), settings.expiry))).await;
        self.release_all(held).await;
    }

    /// Tries every key, and keeps the locks before the first failure.
    async fn try_all(&self, keys: &[usize], settings: &Settings) -> Vec<Held> {
        let mut tries = Vec::new();
        for key in keys {
            let once = settings.for_single_try();
            tries.push(self.take_next(*key, once, Vec::new()).await.ok());
        }
        let mut tries = tries.into_iter();
        let held = tries.by_ref().map_while(|lock| lock).collect();
        tries.flatten().for_each(|lock| self.give_back(lock));
        held
    }

    /// Acquires `key` while the locks of `holding` are held. A cancellation counts as a server that
    /// does not answer, because both drop the locks.
    async fn take_next(
        &self,
        key: usize,
        settings: Settings,
        holding: Vec<usize>,
    ) -> Result<Held, bool> {
        let env = &self.env;
        let attempt = env.begin_attempt_at(key, settings, holding);
        let Attempt { keys, token, settings, .. } = &attempt;
        let mut is_busy = false;
        let acquiring = async {
            let result = acquire(self.servers.clone(), settings, keys.clone(), token.clone()).await;
            is_busy = matches!(result, Err(AcquireError::Busy { .. }));
            result
        };
        let Some(lock) = attempt.run(env, acquiring).await else {
            env.ends_attempt(key, token, false);
            return Err(is_busy);
        };
        env.begin_hold(key, Guard::Engine(lock.lease().clone()), settings.max_hold);
        Ok((key, lock))
    }

    async fn extend_all(&self, held: &mut [Held], expiry: Duration) -> Result<(), bool> {
        for (key, lock) in held {
            let token = lock.lease().token.clone();
            self.env.judge(|judge, world| judge.on_extend(world, *key, &token, expiry));
            if extend(lock, expiry).await != ExtendOutcome::Extended {
                return Err(true);
            }
        }
        Ok(())
    }

    async fn release_all(&self, held: Vec<Held>) {
        for (key, lock) in held {
            let lease = lock.lease().clone();
            self.env.begin_release(&Guard::Engine(lease.clone()));
            release(Box::new(lock)).await;
            self.env.ends_attempt(key, &lease.token, false);
        }
    }

    /// Drops a lock, which leaves its release to the background.
    fn give_back(&self, (key, lock): Held) {
        let lease = lock.lease().clone();
        self.env.begin_release(&Guard::Engine(lease.clone()));
        drop(lock);
        self.env.ends_attempt(key, &lease.token, false);
    }
}
