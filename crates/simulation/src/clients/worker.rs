//! The workers of the processes: they want locks, and hold, extend, release, drop and leak them.

use crate::clients::connection::Link;
use crate::clients::env::{SimEnv, for_at_most, pause};
use crate::plan::{Plan, Weather};
use crate::time::ms;
use crate::world::World;
use crate::world::message::Call;
use redismutex_core::engine::{
    ConnectOptions, Connection as _, Env as _, HeldLock, Inbox, Lane, Lease, Lost, Servers,
    acquire, adopt, extend, leak, release,
};
use redismutex_core::machine::LeaseState;
use redismutex_core::protocol::{LockKeys, Value};
use redismutex_core::{Settings, lease};
use redismutex_testkit::Rng;
use std::sync::Arc;
use std::time::Duration;

/// A worker of a process.
#[derive(Clone)]
pub(crate) struct Worker {
    pub(crate) env: SimEnv,
    pub(crate) servers: Arc<Servers<SimEnv>>,
}

impl SimEnv {
    fn draw<T>(&self, draw: impl FnOnce(&mut Rng, &Plan) -> T) -> T {
        self.sim.with(|world| draw(&mut world.rng, &world.plan))
    }

    fn note(&self, line: impl FnOnce() -> String) {
        self.sim.with(|world| world.note(|_| format!("p{} {}", self.process, line())));
    }

    /// A lock, and an owner token for it.
    fn some_lock(&self, prefix: &str) -> (usize, Arc<LockKeys>, Arc<str>) {
        self.sim.with(|world| {
            let key = world.rng.below(world.keys.len());
            let token = format!("{prefix}{}", world.unique());
            (key, world.keys[key].clone(), token.into())
        })
    }

    /// Rests. Returns whether there is more to do.
    async fn rest(&self, shortest: Duration) -> bool {
        pause(self, self.draw(|rng, plan| rng.between(shortest, plan.longest_rest))).await;
        self.sim.with(|world| world.goes_on())
    }
}

impl Worker {
    /// Wants one lock after the other until the run is over.
    pub(crate) async fn work(self) {
        while self.env.rest(ms(1)).await {
            self.take_one().await;
        }
        self.env.sim.with(|world| world.finishes_work(self.env.process));
    }

    async fn take_one(&self) {
        let env = &self.env;
        let settings = env.draw(settings);
        assert_eq!(settings.check(), Ok(()), "{settings:?}");
        let (mut key, mut keys, token) = env.some_lock("t");
        let given = env.sim.with(World::some_given_lock);
        let (settings, giver) = match given {
            None => (settings, None),
            Some((of, giver)) => {
                (key, keys) = (of, env.sim.with(|world| world.keys[of].clone()));
                // It is taken over at once, or not at all.
                (Settings { block_time: Duration::ZERO, ..settings }, Some(giver))
            }
        };
        let wait = env
            .judge(|judge, world| judge.begins_to_wait(world, env.process, key, &token, &settings));
        let cancelled = env.draw(|rng, _| rng.chance(0.1).then(|| rng.between(ms(1), ms(3_000))));
        let acquiring = async {
            let (servers, token) = (self.servers.clone(), token.clone());
            match giver {
                None => acquire(servers, &settings, keys, token).await,
                Some(giver) => adopt(servers, &settings, keys, giver, token).await,
            }
        };
        let outcome = match cancelled {
            None => Some(acquiring.await),
            Some(after) => for_at_most(env, after, acquiring).await,
        };
        env.judge(|judge, world| judge.ends_to_wait(world, wait, outcome.is_some()));
        let is_leaked = match outcome {
            Some(Ok(held)) => {
                env.judge(|judge, world| {
                    judge.believes(world, env.process, key, held.lease(), settings.max_hold);
                });
                self.hold(key, held).await
            }
            Some(Err(_)) => {
                env.sim.with(|world| world.tally.given_up += 1);
                false
            }
            None => {
                env.note(|| format!("cancels {token}"));
                env.sim.with(|world| world.tally.cancelled += 1);
                false
            }
        };
        env.judge(|judge, world| match is_leaked {
            true => judge.may_come_back(token),
            false => judge.should_be_given_back(world, key, &token),
        });
    }

    /// Returns whether the lock was leaked.
    async fn hold(&self, key: usize, mut held: HeldLock<SimEnv>) -> bool {
        let env = &self.env;
        let expiry = held.lease().expiry();
        for _ in 0..env.draw(|rng, _| 1 + rng.below(3)) {
            let time = env.draw(|rng, _| rng.between(ms(1), expiry.mul_f64(1.2)));
            if for_at_most(env, time, Lost::of(held.lease())).await.is_some() {
                env.note(|| format!("hears that {} is lost", held.lease().token));
                break;
            }
            // Often twice: the first one may still be under way when it was cancelled.
            while env.draw(|rng, _| rng.chance(0.25)) {
                self.extend(key, &mut held).await;
            }
        }
        let (how, brief) = env.draw(|rng, _| (rng.below(20), rng.between(ms(1) / 20, ms(50))));
        let leaks = env.draw(|_, plan| match plan.weather {
            Weather::Calm => 0,
            Weather::Deadly => 7,
            _ => 1,
        });
        let (token, lease) = (held.lease().token.clone(), held.lease().clone());
        env.judge(|judge, world| judge.had(world, &lease));
        let is_given = how == 13 && leaks == 1;
        match how {
            _ if how < leaks => leak(held),
            _ if is_given => {
                env.note(|| format!("gives {token} away"));
                leak(held);
                env.sim.with(|world| world.given.push((key, token)));
            }
            7..9 => drop(held),
            9 | 10 => held.release_later(),
            11 | 12 => drop(for_at_most(env, brief, release(held)).await),
            _ => {
                let outcome = release(held).await;
                env.judge(|judge, world| {
                    judge.released(world, env.process, &token, &lease, &outcome)
                });
            }
        }
        how < leaks || is_given
    }

    async fn extend(&self, key: usize, held: &mut HeldLock<SimEnv>) {
        let to = self.env.draw(|rng, plan| {
            let shortest = if plan.weather == Weather::Calm { 2_000 } else { 20 };
            rng.between(ms(shortest), plan.longest_expiry)
        });
        self.env.judge(|judge, world| judge.extends(world, key, held.lease(), to));
        let cancelled =
            self.env.draw(|rng, _| rng.chance(0.3).then(|| rng.between(ms(1), ms(500))));
        let token = held.lease().token.clone();
        self.env.note(|| format!("extends {token} to {to:?}, for {cancelled:?} at most"));
        match cancelled {
            None => drop(extend(held, to).await),
            Some(longest) => drop(for_at_most(&self.env, longest, extend(held, to)).await),
        }
    }
}

impl World {
    /// A lock that was given away, for somebody who takes it over. Some are offered to others, too,
    /// as by a queue that delivers twice.
    fn some_given_lock(&mut self) -> Option<(usize, Arc<str>)> {
        let last = self.given.last().cloned()?;
        if self.rng.chance(0.5) {
            self.given.pop();
        }
        Some(last)
    }
}

fn settings(rng: &mut Rng, plan: &Plan) -> Settings {
    let is_calm = plan.weather == Weather::Calm;
    // Where nothing goes wrong no lease may run out.
    let expiry = rng.between(ms(if is_calm { 2_000 } else { 20 }), plan.longest_expiry);
    let renew = is_calm || rng.chance(0.8);
    let mut block_time = match rng.below(7) {
        0 => Duration::ZERO,
        _ if plan.weather == Weather::Deadly => rng.between(ms(8_000), ms(30_000)),
        _ => rng.between(ms(50), ms(20_000)),
    };
    if !renew {
        block_time = block_time.min(expiry);
    }
    let delay = rng.between(ms(20), ms(1_000)).min(block_time).max(ms(1));
    let may_end = !matches!(plan.weather, Weather::Calm | Weather::Deadly);
    let max_hold = (may_end && rng.chance(0.1)).then(|| rng.between(expiry, expiry.mul_f64(3.0)));
    let label = (*rng.pick(&["", "somebody"])).into();
    Settings { block_time, delay: Some(delay), expiry, renew, max_hold, label }
}

/// Takes the same locks by plain commands and knows nothing of queues.
pub(crate) async fn foreign(env: SimEnv) {
    let mut connection: Option<Arc<Link>> = None;
    while env.rest(ms(5)).await {
        let link = match connection.take().filter(|link| !link.is_closed()) {
            Some(link) => link,
            None => {
                let inbox: Arc<Inbox> = Arc::default();
                let (lane, channels) = (Lane::Callers, Vec::new());
                let opening = ConnectOptions {
                    lane,
                    channels,
                    inbox,
                    takes_messages: false,
                    is_repeated: false,
                };
                let Ok(link) = env.dial(opening).await else { continue };
                link
            }
        };
        take_plainly(&env, &link).await;
        connection = Some(link);
    }
    connection.into_iter().for_each(|link| link.close("the work is done"));
    env.sim.with(|world| world.finishes_work(env.process));
}

async fn take_plainly(env: &SimEnv, link: &Link) {
    let (key, keys, token) = env.some_lock("foreign");
    let expiry = env.draw(|rng, plan| rng.between(ms(20), plan.longest_expiry));
    let expiry = ms(expiry.as_millis() as u64);
    let (lock, millis) = (keys.lock.as_bytes().to_vec(), expiry.as_millis().to_string());
    let words: Vec<&[u8]> = vec![b"SET", &lock, token.as_bytes(), b"NX", b"PX", millis.as_bytes()];
    let set = Call::Command(words.iter().map(|word| word.to_vec()).collect());
    let sent = env.now();
    let Some((reply, _)) = for_at_most(env, ms(1_000), link.ask(set)).await else {
        return link.close("no reply in time");
    };
    match reply {
        Ok(Value::Bytes(_)) => {}
        Ok(_) => return,
        Err(_) => return link.close("it refuses"),
    }
    let state = LeaseState::new(lease::deadline(sent, expiry), expiry, None);
    let lease = Arc::new(Lease::new(keys, token.clone(), "".into(), None, state));
    env.judge(|judge, world| judge.believes(world, env.process, key, &lease, None));
    pause(env, env.draw(|rng, _| rng.between(ms(1), expiry))).await;
    lease.end();
    for_at_most(env, ms(1_000), link.ask(Call::CompareAndDelete { key: lock, token })).await;
}
