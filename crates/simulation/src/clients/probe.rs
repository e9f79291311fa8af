//! Probes: callers that show whether a process can lock. Each has a key that nobody else wants.

use crate::clients::env::{SimEnv, pause};
use crate::clients::external::ExternalWorker;
use crate::clients::worker::Worker;
use crate::judge::ProbeKind;
use redismutex_core::engine::{acquire, release};
use redismutex_core::protocol::LockKeys;
use redismutex_core::{DEFAULT_BLOCK_TIME, DEFAULT_DELAY, Settings, Wait};
use std::sync::Arc;
use std::time::Duration;

/// The client that all callers of one process share.
#[derive(Clone)]
pub(crate) enum Client {
    Engine(Worker),
    External(ExternalWorker),
}

impl Client {
    pub(crate) fn env(&self) -> &SimEnv {
        match self {
            Self::Engine(worker) => &worker.env,
            Self::External(worker) => &worker.env,
        }
    }

    /// Returns a task that locks in the slot of the key with the index `beside`, again and again
    /// until the judge has seen enough.
    pub(crate) fn probe(self, kind: ProbeKind, beside: usize) -> impl Future<Output = ()> {
        let env = self.env().clone();
        let probe = env.judge(|judge, world| judge.on_probe_start(world, env.process, kind));
        let block_time =
            if kind == ProbeKind::IdleTry { Duration::ZERO } else { DEFAULT_BLOCK_TIME };
        let settings = Settings {
            wait: Wait::at_most(block_time),
            // A longer lease would lengthen the failover pause.
            expiry: env.draw(|_, plan| plan.longest_lease().unwrap_or(plan.longest_expiry)),
            ..Settings::default()
        };
        async move {
            loop {
                // A new key for each call, because a failover may revive the last one's lock.
                let token = env.sim.with(|world| world.new_token("probe"));
                let key = format!("{{key{beside}}}{token}");
                env.note(|| format!("wants {key} as {kind:?}"));
                let report = |outcome| {
                    env.judge(|judge, world| judge.on_probe_call(world, probe, outcome));
                };
                self.lock_once(&key, token.into(), &settings, report).await;
                if !env.judge(|judge, _| judge.awaits_probe(probe)) {
                    return;
                }
                pause(&env, DEFAULT_DELAY).await;
            }
        }
    }

    /// Acquires a lock, reports the outcome, and releases the lock.
    async fn lock_once(
        &self,
        key: &str,
        token: Arc<str>,
        settings: &Settings,
        report: impl FnOnce(Result<(), String>),
    ) {
        let servers = match self {
            Self::Engine(worker) => worker.servers.clone(),
            Self::External(worker) => return worker.lock_once(key, &token, settings, report).await,
        };
        let keys = Arc::new(LockKeys::of(key.as_bytes()).expect("a valid key"));
        match acquire(servers, settings, keys, token).await {
            Ok(held) => {
                report(Ok(()));
                release(Box::new(held)).await;
            }
            Err(error) => report(Err(format!("{error:?}"))),
        }
    }
}
