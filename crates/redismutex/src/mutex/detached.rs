//! Releases that the caller does not wait for, and the waits that hide them from later callers.

use crate::runtime::client::Client;
use crate::runtime::os::OsEnv;
use crate::runtime::telemetry::{self, exit::REPORT_TIMEOUT};
use crate::sys::clock;
use crate::sys::releases::{DetachedRelease, check, watchdogs};
use crate::sys::threads::Threads;
use redismutex_core::engine::{Env as _, HeldLock};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The longest wait for a detached release. `release` itself would retry for as long.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

static IS_EXITING: AtomicBool = AtomicBool::new(false);

/// Whether [`flush_releases`] has run, after which every release has to wait for its reply.
pub(crate) fn is_exiting() -> bool {
    IS_EXITING.load(Ordering::SeqCst)
}

/// Waits up to two seconds for the releases that no caller waits for, because the process exits.
/// Later releases ignore `wait_for_release(false)`.
pub fn flush_releases() {
    IS_EXITING.store(true, Ordering::SeqCst);
    let Some(threads) = Threads::existing() else { return };
    let mut releases = threads.releases.all();
    let until = clock::now() + RELEASE_TIMEOUT;
    watchdogs(&releases).iter().for_each(|watchdog| watchdog.flush_until(until));
    while check(&mut releases) && clock::now() < until {
        std::thread::sleep(POLL_INTERVAL);
    }
}

impl Client {
    /// Sends the release of `held`, and leaves the reply to the watchdog.
    pub(crate) fn release_detached(&self, held: HeldLock<OsEnv>) {
        let key = held.lease().keys.lock.clone();
        let watchdog = Arc::downgrade(&self.servers.inbox().background);
        let release = DetachedRelease { unanswered: held.release_detached(), watchdog };
        self.env().threads().releases.add(key, release);
    }

    /// Waits for all background releases and events, and returns whether each release was
    /// confirmed.
    pub(crate) async fn flush(&self) -> bool {
        let env = self.env();
        let background = &self.servers.inbox().background;
        if !env.is_of_this_process() {
            return true;
        }
        let until = env.now() + RELEASE_TIMEOUT;
        background.flush_until(until);
        while self.is_releasing() && env.now() < until {
            env.sleep_until(env.now() + POLL_INTERVAL).await;
        }
        let until = until.min(env.now() + REPORT_TIMEOUT);
        while telemetry::is_reporting() && env.now() < until {
            env.sleep_until(env.now() + POLL_INTERVAL).await;
        }
        background.take_given_up() == 0 && !self.is_releasing()
    }

    /// Whether an acquire of `key` could give up because of a detached release of this process.
    /// With a longer `block_time`, the acquire outwaits the release like any other holder.
    pub(crate) fn may_overtake_release(&self, key: &[u8], block_time: Duration) -> bool {
        block_time < RELEASE_TIMEOUT
            && self.env().is_of_this_process()
            && self.env().threads().releases.has(key)
    }

    /// Waits for the replies to the detached releases of `key` that this process has sent so far.
    pub(crate) async fn wait_for_releases(&self, key: &[u8]) {
        let env = self.env();
        let mut releases = env.threads().releases.of(key);
        let until = env.now() + RELEASE_TIMEOUT;
        while check(&mut releases) && env.now() < until {
            env.sleep_until(env.now() + POLL_INTERVAL).await;
        }
    }
}
