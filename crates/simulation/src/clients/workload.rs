//! The random choices that all workers make: which lock, which settings, when to cancel.

use crate::clients::env::{SimEnv, pause, with_timeout};
use crate::judge::Guard;
use crate::plan::{FaultMix, Plan};
use crate::time::ms;
use crate::world::World;
use redismutex_core::protocol::{LockKeys, Share, ShareSettings, flight};
use redismutex_core::{InOutage, InPause};
use redismutex_core::{Settings, Wait};
use redismutex_testkit::Rng;
use std::sync::Arc;
use std::time::Duration;

/// One acquisition with its random settings. The judge already tracks its wait.
pub(super) struct Attempt {
    pub(super) key: usize,
    pub(super) keys: Arc<LockKeys>,
    pub(super) token: Arc<str>,
    /// The owner token without the permits and the limit of a share.
    pub(super) unique: Arc<str>,
    pub(super) settings: Settings,
    /// The current owner token of the lock, if this attempt adopts a lock from another holder.
    pub(super) giver: Option<Arc<str>>,
    pub(super) wait: u64,
    pub(super) timeout: Option<Duration>,
}

impl Attempt {
    /// Awaits the acquisition. Returns `None` if it fails or is cancelled.
    pub(super) async fn run<T, E>(
        &self,
        env: &SimEnv,
        acquiring: impl Future<Output = Result<T, E>>,
    ) -> Option<T> {
        self.end(env, env.cancel_after(self.timeout, acquiring).await)
    }

    /// Ends the wait. `outcome` is `None` if the acquisition was cancelled.
    pub(super) fn end<T, E>(&self, env: &SimEnv, outcome: Option<Result<T, E>>) -> Option<T> {
        env.judge(|judge, world| judge.on_wait_end(world, self.wait, outcome.is_some()));
        match outcome {
            Some(Ok(held)) => return Some(held),
            Some(Err(_)) => env.sim.with(|world| world.tally.given_up += 1),
            None => {
                env.note(|| format!("cancels {}", self.token));
                env.sim.with(|world| world.tally.cancelled += 1);
            }
        }
        None
    }
}

impl SimEnv {
    pub(super) fn draw<T>(&self, draw: impl FnOnce(&mut Rng, &Plan) -> T) -> T {
        self.sim.with(|world| draw(&mut world.rng, &world.plan))
    }

    pub(super) fn note(&self, line: impl FnOnce() -> String) {
        self.sim.with(|world| world.note(|_| format!("p{} {}", self.process, line())));
    }

    pub(super) fn random_lock(&self, prefix: &str) -> (usize, Arc<LockKeys>, Arc<str>) {
        self.sim.with(|world| {
            let shared = world.rng.below(world.plan.keys);
            let key = if world.plan.is_outsider(self.process) { world.plan.keys } else { shared };
            let token = world.new_token(prefix);
            (key, world.keys[key].clone(), token.into())
        })
    }

    /// Sleeps for a random time. Returns whether the run continues.
    pub(super) async fn rest(&self, shortest: Duration) -> bool {
        let rest = self.draw(|rng, plan| match plan.has_late_clients() && rng.chance(0.8) {
            true => rng.between(ms(10_000), ms(60_000)),
            false => rng.between(shortest, plan.longest_rest),
        });
        pause(self, rest).await;
        self.sim.with(|world| world.is_running())
    }

    pub(super) async fn cancel_after<T>(
        &self,
        timeout: Option<Duration>,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        match timeout {
            None => Some(future.await),
            Some(timeout) => with_timeout(self, timeout, future).await,
        }
    }

    pub(super) fn random_settings(&self) -> Settings {
        let settings = self.draw(settings);
        assert_eq!(settings.check(), Ok(()), "{settings:?}");
        settings
    }

    pub(super) fn begin_attempt(&self, prefix: &str) -> Attempt {
        let mut settings = self.random_settings();
        let (mut key, _, unique) = self.random_lock(prefix);
        let giver = self.sim.with(|world| {
            if world.plan.is_outsider(self.process) {
                return None;
            }
            let (given, giver) = random_offered_lock(world)?;
            // An adoption never waits.
            (key, settings.wait.block_time) = (given, Duration::ZERO);
            Some(giver)
        });
        self.start_wait(key, unique, settings, giver)
    }

    /// Begins the attempt for one of several keys, while the locks of `holding` are held.
    pub(super) fn begin_attempt_at(
        &self,
        key: usize,
        settings: Settings,
        holding: Vec<usize>,
    ) -> Attempt {
        let unique = self.sim.with(|world| world.new_token("m"));
        let attempt = self.start_wait(key, unique.into(), settings, None);
        self.judge(|judge, world| judge.on_wait_holding(world, attempt.wait, holding));
        attempt
    }

    /// Begins a call of `get_or_compute`.
    pub(super) fn begin_flight(&self, key: usize) -> Attempt {
        let share = ShareSettings::default();
        let mut settings = Settings { renew: true, share, ..self.random_settings() };
        // A lock passes only between callers that ask for the same lease.
        if let Some(expiry) =
            self.draw(|rng, plan| rng.chance(0.8).then_some(plan.longest_expiry / 2))
        {
            settings = Settings { expiry, max_hold: None, label: "".into(), ..settings };
        }
        let token = self.sim.with(|world| flight::token(&world.new_token("")));
        self.start_wait(key, token, settings, None)
    }

    fn start_wait(
        &self,
        key: usize,
        unique: Arc<str>,
        settings: Settings,
        giver: Option<Arc<str>>,
    ) -> Attempt {
        let keys = self.sim.with(|world| world.keys[key].clone());
        // A share that adopts a mutex downgrades it.
        let token = match flight::is_token(&unique) {
            true => unique.clone(),
            false => settings
                .share
                .token(unique.clone(), giver.as_deref())
                .expect("the settings are valid"),
        };
        let wait = self
            .judge(|judge, world| judge.on_wait_start(world, self.process, key, &token, &settings));
        let timeout = self.draw(|rng, _| rng.chance(0.1).then(|| rng.between(ms(1), ms(3_000))));
        Attempt { key, keys, token, unique, settings, giver, wait, timeout }
    }

    /// Sometimes decides to downgrade the mutex `guard`, and returns the attempt for its read lock.
    pub(super) fn begin_downgrade(&self, writer: &Attempt, guard: &Guard) -> Option<Attempt> {
        let Attempt { key, keys, token, settings, timeout, .. } = writer;
        // Without renewals the read lock gets the rest of the lease, which the judge does not know.
        let may = settings.renew && Share::of_token(token).is_none();
        if !self.draw(|rng, plan| may && plan.takes_shares() && rng.chance(0.3)) {
            return None;
        }
        self.note(|| format!("downgrades {token}"));
        self.begin_release(guard);
        let (unique, token) = (token.clone(), Share::READER.token(token));
        // A downgrade first renews the mutex, which may take as long as its lease.
        let wait = Wait { block_time: settings.expiry, ..settings.wait };
        let settings = Settings { wait, ..settings.clone() };
        let wait = self.judge(|judge, world| {
            judge.on_wait_start(world, self.process, *key, &token, &settings)
        });
        let (key, keys, giver, timeout) = (*key, keys.clone(), Some(unique.clone()), *timeout);
        Some(Attempt { key, keys, token, unique, settings, giver, wait, timeout })
    }

    pub(crate) fn begin_hold(&self, key: usize, guard: Guard, max_hold: Option<Duration>) {
        self.judge(|judge, world| judge.on_acquired(world, self.process, key, guard, max_hold));
    }

    pub(crate) fn begin_release(&self, guard: &Guard) {
        self.judge(|judge, world| judge.on_release_start(world, self.process, guard));
    }

    /// Tells the judge that an acquisition has failed, or that its guard is gone.
    pub(crate) fn ends_attempt(&self, key: usize, token: &Arc<str>, is_leaked: bool) {
        self.judge(|judge, world| match is_leaked {
            true => judge.exempt(token.clone()),
            false => judge.expect_release(world, key, token),
        });
    }

    /// Returns the new lease length, and the timeout after which to cancel the extension.
    pub(super) fn begin_extension(&self, key: usize, token: &str) -> (Duration, Option<Duration>) {
        let length = self.draw(|rng, plan| plan.random_expiry(rng));
        self.judge(|judge, world| judge.on_extend(world, key, token, length));
        let timeout = self.draw(|rng, _| rng.chance(0.3).then(|| rng.between(ms(1), ms(500))));
        self.note(|| format!("extends {token} to {length:?}, timeout {timeout:?}"));
        (length, timeout)
    }
}

/// Picks a lock that is offered for adoption. Half of the time the offer stays in the list, so that
/// two workers try to adopt the same lock.
fn random_offered_lock(world: &mut World) -> Option<(usize, Arc<str>)> {
    let last = world.given.last().cloned()?;
    if Share::of_token(&last.1).is_some() && !world.plan.takes_shares() {
        return None;
    }
    if world.rng.chance(0.5) {
        world.given.pop();
    }
    Some(last)
}

/// Draws a mutex, a read lock, or some permits of a semaphore. Limits differ on the same key.
fn share(rng: &mut Rng, plan: &Plan) -> ShareSettings {
    // Groups last long only in runs with few mutexes.
    if rng.chance(if plan.seed % 23 < 12 { 0.05 } else { 0.3 }) {
        return ShareSettings::default();
    }
    if rng.chance(0.3) {
        return ShareSettings { is_shared: true, ..ShareSettings::default() };
    }
    let limit = *rng.pick(&[1, 2, 2, 2, 3, 3, 5, 8]);
    let permits = if rng.chance(0.7) { 1 } else { 1 + rng.below(limit) };
    ShareSettings { limit: Some(limit as u32), permits: Some(permits as u32), is_shared: false }
}

fn settings(rng: &mut Rng, plan: &Plan) -> Settings {
    let is_calm = plan.fault_mix == FaultMix::Calm;
    let expiry = plan.random_expiry(rng);
    let renew = is_calm || rng.chance(if plan.has_timed_locks { 0.3 } else { 0.8 });
    let mut block_time = match rng.below(7) {
        0 => Duration::ZERO,
        _ if plan.fault_mix == FaultMix::Deadly => rng.between(ms(8_000), ms(30_000)),
        _ => rng.between(ms(50), ms(20_000)),
    };
    if !renew {
        block_time = block_time.min(expiry);
    }
    let delay = rng.between(plan.shortest_interval(), ms(1_000)).min(block_time).max(ms(1));
    let may_end = !matches!(plan.fault_mix, FaultMix::Calm | FaultMix::Deadly);
    let max_hold = (may_end && rng.chance(0.1)).then(|| rng.between(expiry, expiry.mul_f64(3.0)));
    let label = (*rng.pick(&["", "somebody"])).into();
    let share = if plan.takes_shares() { share(rng, plan) } else { ShareSettings::default() };
    let delay = Some(delay);
    // As in Python's `Lock` with a long `timeout`.
    let is_lock = !renew && plan.seed.is_multiple_of(3);
    let handed_expiry = is_lock.then(|| (expiry / 2).max(ms(10)));
    // The calls of a third of the runs have the default wait, which outlasts a pause.
    let has_block_time = !plan.seed.is_multiple_of(3) && (renew || block_time <= expiry);
    let pause = if has_block_time { InPause::Counted } else { InPause::FreeForOneLease };
    let outage = if is_lock { InOutage::RetryAfterFirstReply } else { InOutage::Retry };
    let wait = Wait { block_time, pause, outage, ..Wait::default() };
    let base = Settings { handed_expiry, hands_expiry_at_first: true, ..Settings::default() };
    Settings { share, wait, delay, expiry, renew, max_hold, label, ..base }
}
