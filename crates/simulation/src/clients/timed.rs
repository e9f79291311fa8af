//! Holders that use the engine as Python's `Lock` with a `timeout` does.

use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::judge::{Guard, TimedState};
use crate::mutant::InjectedBug;
use crate::time::ms;
use redismutex_core::engine::{Env as _, HeldLock, HoldMode, Lease, extend_timed, leak, write};
use redismutex_core::external::{Error, RetriedWrite};
use std::time::Duration;

impl Worker {
    /// Holds a lock in a block or after a bare `acquire()`. Returns whether it may stay on the
    /// server until it expires.
    pub(super) async fn hold_timed(&self, key: usize, mut held: HeldLock<SimEnv>) -> bool {
        let (env, lease) = (&self.env, held.lease().clone());
        let enter = |state| env.judge(|judge, world| judge.on_timed(world, &lease.token, state));
        // The last release has no bare locks.
        let is_block =
            env.draw(|rng, plan| rng.chance(0.5) || plan.runs_released_scripts(env.process));
        let at_rest = if is_block { TimedState::InBlock } else { TimedState::Bare };
        held.set_mode(HoldMode::Bare);
        if is_block || env.draw(|_, plan| plan.has_bug(InjectedBug::BareLockRestoresAsBlock)) {
            held.set_mode(HoldMode::InBlock);
        }
        enter(at_rest);
        self.work_under(&lease).await;
        while env.draw(|rng, _| rng.chance(0.6)) && lease.is_valid(env.now()) {
            enter(TimedState::Extending);
            self.heartbeat(key, &mut held).await;
            enter(at_rest);
            self.work_under(&lease).await;
        }
        env.begin_release(&Guard::Engine(lease.clone()));
        match env.draw(|rng, _| rng.below(8)) {
            0 => {
                enter(TimedState::Dropped);
                drop(held);
            }
            1 | 2 if !is_block => {
                // Another client frees the lock, and the guard stays without knowing of it.
                enter(TimedState::Ended);
                match env.draw(|rng, _| rng.chance(0.5)) {
                    true => drop(self.set_by_token(&lease, None).await),
                    false => self.delete(key, &lease),
                }
                enter(TimedState::Bare);
                pause(env, lease.remaining(env.now())).await;
                drop(held);
            }
            4.. if lease.is_valid(env.now()) => {
                enter(TimedState::Ended);
                self.release(held).await;
                return false;
            }
            _ => {
                enter(TimedState::Ended);
                leak(held);
                drop(self.set_by_token(&lease, None).await);
            }
        }
        // A server with older data may grant the lock again, and the process then releases it.
        enter(TimedState::Ended);
        true
    }

    /// Works for a time that is sometimes beyond the deadline.
    async fn work_under(&self, lease: &Lease) {
        let left = lease.valid_for(self.env.now()).max(ms(10));
        let (shortest, longest) = (left / 4, left.mul_f64(1.1));
        pause(&self.env, self.env.draw(|rng, _| rng.between(shortest, longest))).await;
    }

    async fn heartbeat(&self, key: usize, held: &mut HeldLock<SimEnv>) {
        let (env, lease) = (&self.env, held.lease().clone());
        let (length, timeout) = env.begin_extension(key, &lease.token);
        let outcome = match env.draw(|_, plan| plan.has_bug(InjectedBug::HeartbeatGoesByToken)) {
            true => Some(self.set_by_token(&lease, Some(lease.expiry())).await),
            false => env.cancel_after(timeout, extend_timed(held, length)).await,
        };
        if matches!(outcome, Some(Err(Error::Lost { .. }))) && env.now() < lease.deadline() {
            env.judge(|judge, world| judge.on_heartbeat_refused(world, env.process, &lease.token));
        }
    }

    /// Sets the lease without its guard. `None` releases the lock.
    async fn set_by_token(&self, lease: &Lease, expiry: Option<Duration>) -> Result<(), Error> {
        let (Lease { keys, token, .. }, until) = (lease, self.env.now() + ms(1_000));
        let set = RetriedWrite::set_lease(keys.lock.as_bytes(), token, expiry, until)?;
        write(&self.servers, set, keys.fence_retention).await
    }

    /// Deletes the key of a mutex wherever it has this holder, as an operator would.
    fn delete(&self, key: usize, Lease { keys, token, .. }: &Lease) {
        self.env.note(|| format!("deletes {token}"));
        self.env.judge(|judge, world| judge.on_delete(world, key, token));
        self.env.sim.with(|world| {
            for server in world.servers.iter().filter(|it| it.is_primary()) {
                let lock = keys.lock.as_bytes();
                if server.machine.peek(lock).is_some_and(|(it, _)| it == token.as_bytes()) {
                    let _ = server.machine.command(&[b"DEL", lock]);
                }
            }
        });
    }
}
