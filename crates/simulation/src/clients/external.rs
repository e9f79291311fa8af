//! Workers that drive `redismutex_core::external` over a connection pool, as the Python package
//! does with the user's own client. They wait by polling, without Pub/Sub.
//!
//! In the weather *external*, `redismutex_core::external` acquires, adopts, renews, extends,
//! releases and cleans up over a connection pool with timeouts of 1 s, as it does over redis-py.
//! Its waiters queue and poll. Its subscriptions, its fallbacks without scripts and `once` are not
//! simulated.

use crate::clients::env::{SimEnv, pause, with_timeout};
use crate::clients::executor::Executor;
use crate::clients::pool::Pool;
use crate::clients::workload::Attempt;
use crate::judge::Guard;
use crate::mutant::InjectedBug;
use crate::time::ms;
use redismutex_core::engine::Env as _;
use redismutex_core::external::{
    Acquisition, Cleanup, Error, Extension, Grant, Release, Reply, Step,
};
use redismutex_core::machine::ReleaseOutcome;
use redismutex_core::{Instant, Settings};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A common interface for the state machines of `redismutex_core::external`.
trait Operation {
    type Output;

    fn next(&mut self, now: Instant) -> Result<Step<Self::Output>, Error>;
    fn on_reply(&mut self, now: Instant, reply: Reply);
}

macro_rules! operation {
    ($type:ty, $output:ty) => {
        impl Operation for $type {
            type Output = $output;

            fn next(&mut self, now: Instant) -> Result<Step<$output>, Error> {
                self.step(now)
            }

            fn on_reply(&mut self, now: Instant, reply: Reply) {
                self.answered(now, reply);
            }
        }
    };
}

operation!(Acquisition, Grant);
operation!(Extension, Option<Duration>);
operation!(Release, ());

/// A task that takes random locks through `redismutex_core::external`.
#[derive(Clone)]
pub(crate) struct ExternalWorker {
    pub(super) env: SimEnv,
    pool: Rc<Pool>,
    tasks: Executor,
}

impl ExternalWorker {
    pub(crate) fn new(env: SimEnv, tasks: Executor) -> Self {
        Self { pool: Pool::new(env.clone()).into(), env, tasks }
    }

    /// Acquires one lock after another until the run is over.
    pub(crate) async fn work(self) {
        while self.env.rest(ms(1)).await {
            self.take_one().await;
        }
        self.env.sim.with(|world| world.finish_worker(self.env.process));
    }

    async fn drive<O: Operation>(&self, operation: &mut O) -> Result<O::Output, Error> {
        loop {
            match operation.next(self.env.now())? {
                Step::Ask(request) => {
                    let reply = self.pool.run(request).await;
                    operation.on_reply(self.env.now(), reply);
                }
                Step::Wait(time) => pause(&self.env, time).await,
                Step::Done(output) => return Ok(output),
            }
        }
    }

    /// Acquires a lock for a probe, reports the outcome, and releases the lock.
    pub(super) async fn lock_once(
        &self,
        key: &str,
        token: &Arc<str>,
        settings: &Settings,
        report: impl FnOnce(Result<(), String>),
    ) {
        let acquisition = Acquisition::new(key.as_bytes(), token, settings, true, self.env.now());
        match self.drive(&mut acquisition.expect("the settings are valid")).await {
            Ok(grant) => {
                report(Ok(()));
                drop(self.drive(&mut grant.release(self.env.now())).await);
            }
            Err(error) => report(Err(format!("{error:?}"))),
        }
    }

    async fn take_one(&self) {
        let env = &self.env;
        let attempt = env.begin_attempt("external");
        let Attempt { key, keys, token, unique, settings, giver, .. } = &attempt;
        let (lock, now) = (keys.lock.as_bytes(), env.now());
        let acquisition = match giver {
            None => Acquisition::new(lock, unique, settings, true, now),
            Some(giver) => Acquisition::adopt(lock, giver, unique, settings, true, now),
        };
        let acquisition = acquisition.expect("the settings are valid");
        let Some((grant, guard)) = self.acquire(&attempt, acquisition).await else { return };
        let Some(reader) = env.begin_downgrade(&attempt, &guard) else {
            return self.hold_and_end(&attempt, &grant, &guard).await;
        };
        let downgrade = grant.downgrade(env.now(), true).expect("the lease has just begun");
        let held = self.acquire(&reader, downgrade).await;
        env.ends_attempt(*key, token, false);
        let Some((grant, guard)) = held else {
            return self.clean_up(token, Some(grant.release(env.now()).cleanup()));
        };
        env.sim.with(|world| world.tally.downgrades += 1);
        self.hold_and_end(&reader, &grant, &guard).await;
    }

    async fn acquire(
        &self,
        attempt: &Attempt,
        mut acquisition: Acquisition,
    ) -> Option<(Rc<Grant>, Guard)> {
        let (env, Attempt { key, token, settings, .. }) = (&self.env, attempt);
        let Some(grant) = attempt.run(env, self.drive(&mut acquisition)).await else {
            self.clean_up(token, acquisition.cleanup(env.now()));
            env.ends_attempt(*key, token, false);
            return None;
        };
        let grant = Rc::new(grant);
        env.sim.with(|world| world.tally.external_acquisitions += 1);
        let guard = Guard::External(grant.clone(), token.clone());
        env.begin_hold(*key, guard.clone(), settings.max_hold);
        Some((grant, guard))
    }

    async fn hold_and_end(&self, attempt: &Attempt, grant: &Rc<Grant>, guard: &Guard) {
        self.hold(attempt, grant).await;
        self.env.begin_release(guard);
        let is_leaked = self.end(attempt, grant).await;
        self.env.ends_attempt(attempt.key, &attempt.token, is_leaked);
    }

    async fn hold(&self, attempt: &Attempt, grant: &Rc<Grant>) {
        let (env, Attempt { key, token, settings, .. }) = (&self.env, attempt);
        let schedule = Rc::new(Cell::new(0));
        let schedule_renewals = || {
            schedule.set(schedule.get() + 1);
            if settings.renew {
                let renewing = self.clone().renew(grant.clone(), schedule.clone(), schedule.get());
                self.tasks.spawn(env.process, renewing);
            }
        };
        schedule_renewals();
        for _ in 0..env.draw(|rng, _| 1 + rng.below(3)) {
            pause(env, env.draw(|rng, _| rng.between(ms(1), settings.expiry.mul_f64(1.2)))).await;
            if grant.loss(env.now()).is_some() {
                return env.sim.with(|world| world.tally.losses += 1);
            }
            while env.draw(|rng, _| rng.chance(0.25)) {
                let (length, timeout) = env.begin_extension(*key, token);
                let mut extension = grant.extend(length).expect("the length is valid");
                if let Some(Ok(Some(_))) =
                    env.cancel_after(timeout, self.drive(&mut extension)).await
                {
                    schedule_renewals();
                }
            }
        }
    }

    /// Renews until the lease ends. Stops early if `schedule` no longer equals `own`, which means
    /// that an extension has started a new renewal task.
    async fn renew(self, grant: Rc<Grant>, schedule: Rc<Cell<u32>>, own: u32) {
        let mut due = grant.renewal_due(self.env.now());
        loop {
            pause(&self.env, due).await;
            if schedule.get() != own {
                return;
            }
            let Ok(Some(next)) = self.drive(&mut grant.renew()).await else { return };
            self.env.sim.with(|world| world.tally.external_renewals += 1);
            due = next;
        }
    }

    /// Releases, drops or leaks the lock. Returns whether it was leaked.
    async fn end(&self, Attempt { key, token, .. }: &Attempt, grant: &Grant) -> bool {
        let env = &self.env;
        let (choice, timeout) = env.draw(|rng, _| (rng.below(10), rng.between(ms(1) / 20, ms(50))));
        if choice == 0 {
            grant.leak();
            env.sim.with(|world| world.given.push((*key, token.clone())));
            return true;
        }
        let deadline = env.now() + grant.remaining(env.now());
        let mut release = grant.release(env.now());
        let result = match choice {
            1 | 2 => None,
            3 => with_timeout(env, timeout, self.drive(&mut release)).await,
            _ => Some(self.drive(&mut release).await),
        };
        let outcome = match result {
            Some(Ok(())) => ReleaseOutcome::Released,
            Some(Err(Error::Lost { reason: Some(reason), .. })) => ReleaseOutcome::Lost(reason),
            _ => {
                self.clean_up(token, Some(release.cleanup()));
                return false;
            }
        };
        let in_lease = env.now() < deadline;
        env.judge(|judge, world| judge.on_released(world, env.process, token, in_lease, &outcome));
        false
    }

    fn clean_up(&self, token: &Arc<str>, cleanup: Option<Cleanup>) {
        let env = &self.env;
        let is_skipped =
            env.sim.with(|world| world.plan.has_bug(InjectedBug::ExternalCleanupIsSkipped));
        if !is_skipped && let Some(cleanup) = cleanup {
            self.tasks.spawn(env.process, self.clone().run_cleanup(token.clone(), cleanup));
        }
    }

    async fn run_cleanup(self, token: Arc<str>, mut cleanup: Cleanup) {
        let mut has_failed = false;
        loop {
            match cleanup.step(self.env.now()) {
                Step::Ask(request) => {
                    let reply = self.pool.run(request).await;
                    has_failed = reply.is_err();
                    cleanup.answered(self.env.now(), reply);
                }
                Step::Wait(time) => pause(&self.env, time).await,
                Step::Done(()) => break,
            }
        }
        // If the last release request failed, the lock stays until it expires, which is no bug.
        if has_failed {
            self.env.judge(|judge, _| judge.exempt(token));
        }
    }
}
