//! Locks that the work can do without: `on_unavailable="run"` of the front ends.

use crate::guard::inner::GuardInner;
use crate::mutex::inner::MutexInner;
use crate::runtime::boxed::Boxed;
use crate::{Error, Guard, Key, RedisMutex};
use redismutex_core::engine::{Env as _, Event, EventKind};
use redismutex_core::sync::lock;
use redismutex_core::{Instant, Settings};
use std::time::Duration;

/// A mutex whose work goes on without the lock while the server is down, full or paused. Its
/// guards are released without a long wait.
#[derive(Clone, Debug)]
pub struct OptionalMutex(RedisMutex);

impl OptionalMutex {
    /// Keeps the other settings of `mutex`.
    pub fn new(mutex: RedisMutex) -> Self {
        Self(RedisMutex(mutex.0.changed(Settings::make_optional)))
    }

    /// The guard, or `None` if the work is to run without one. That is logged and counted.
    ///
    /// # Errors
    /// Those of [`RedisMutex::acquire`] that do not [allow running](allows_running).
    pub async fn acquire(&self, key: &[u8]) -> Result<Option<Guard>, Error> {
        let mutex = &self.0.0;
        let acquired = self.0.acquire(key).await;
        let key = Key::new(&mutex.prefixed(key));
        let env = mutex.client.env();
        let kind = match &acquired {
            Ok(_) if self.ends_outage(&key) => EventKind::LocksAgain,
            Err(error @ Error::Unavailable { cause, .. }) if allows_running(error) => {
                let is_news = lock(&mutex.client.skip_log).skipped(&key, env.now());
                EventKind::RunsWithoutLock { fault: cause.fault().clone(), is_news }
            }
            _ => return acquired.map(Some),
        };
        env.report(Event { key, label: mutex.settings.label.clone(), kind });
        Ok(acquired.ok())
    }

    /// Whether the grant of `key` ends an outage in the log.
    fn ends_outage(&self, key: &Key) -> bool {
        let client = &self.0.0.client;
        let Some(skipped) = lock(&client.skip_log).last_skipped().cloned() else { return false };
        let shares_server = self.0.is_same_server(key.as_bytes(), skipped.as_bytes());
        lock(&client.skip_log).locked(key, client.env().now(), shares_server)
    }
}

/// Whether work may go on without its lock after this error of an optional acquisition. A loss
/// is that of one key during the wait for another.
pub fn allows_running(error: &Error) -> bool {
    match error {
        Error::Unavailable { cause, .. } => !cause.fault().is_wrong_setting(),
        Error::Lost { .. } => true,
        _ => false,
    }
}

/// Returns the error of a key that is busy, and otherwise `error`, with which the acquisition of
/// all `keys` has failed. One server may be down while another has a holder. No key stays locked.
#[inline(never)]
pub(super) fn busy_key_or<'a>(
    mutex: &'a MutexInner,
    keys: &'a [Vec<u8>],
    started: Instant,
    error: Error,
) -> Boxed<'a, Error> {
    Box::pin(async move {
        let until = started + mutex.settings.wait.block_time;
        for key in keys {
            let left = mutex.client.env().now().until(until);
            let mutex = mutex.clone().changed(|settings| settings.wait.block_time = left);
            match mutex.acquire(key).await {
                Ok(unused) => give_back(unused).await,
                Err(other) if allows_running(&other) => {}
                Err(other) => return other,
            }
        }
        error
    })
}

async fn give_back(unused: GuardInner) {
    unused.lease().keep_for(Duration::ZERO);
    // If the release fails, the background repeats it.
    let _ = unused.release().await;
}
