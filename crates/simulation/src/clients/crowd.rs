//! A crowd: callers that arrive at a fixed rate whatever became of earlier ones, as web requests
//! do. Each wants a lock of its own, and cancels its call at a deadline.

use crate::clients::env::{pause, with_timeout};
use crate::clients::worker::Worker;
use crate::run::Run;
use redismutex_core::Settings;
use redismutex_core::engine::{Env as _, acquire, release};
use redismutex_core::protocol::LockKeys;
use std::sync::Arc;
use std::time::Duration;

/// The callers of one process, which share its client.
pub(crate) struct Crowd {
    pub(crate) run: Run,
    pub(crate) worker: Worker,
    pub(crate) deadline: Duration,
}

impl Crowd {
    /// Starts `per_second` calls a second for `time`, and does not wait for the last ones.
    pub(crate) async fn arrives(&self, per_second: u32, time: Duration) {
        let env = &self.worker.env;
        let end = env.now() + time;
        while env.now() < end {
            self.run.spawn(env.process, call(self.worker.clone(), self.deadline));
            pause(env, Duration::from_secs(1) / per_second).await;
        }
    }
}

async fn call(Worker { env, servers }: Worker, deadline: Duration) {
    let token = env.sim.with(|world| world.new_token("call"));
    // The slots are those of the run's keys, so that a call pays for no first use of a slot.
    let beside = env.draw(|rng, plan| rng.below(plan.keys));
    let key = format!("{{key{beside}}}{token}");
    let keys = Arc::new(LockKeys::of(key.as_bytes()).expect("a valid key"));
    let settings = Settings::default();
    env.judge(|judge, world| judge.on_crowd_call(world, beside, &keys));
    let acquiring = acquire(servers, &settings, keys.clone(), token.into());
    if let Some(Ok(held)) = with_timeout(&env, deadline, acquiring).await {
        env.judge(|judge, _| judge.on_crowd_grant(&keys));
        release(Box::new(held)).await;
    }
}
