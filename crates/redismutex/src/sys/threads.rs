//! The threads of this process: one set for all mutexes in it.

use super::pacing::ReconnectLimiter;
use super::process::OwnerProcess;
use super::reactor::Reactor;
use super::releases::DetachedReleases;
use super::timer::Timer;
use redismutex_core::sync::{Mutex, lock, try_lock};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The timer and reactor threads. Both exit after the last handle is dropped, but the reactor
/// finishes its tasks first.
pub(crate) struct Threads {
    pub(crate) timer: Timer,
    pub(crate) reactor: Reactor,
    pub(crate) pacing: Arc<ReconnectLimiter>,
    pub(crate) releases: DetachedReleases,
    pub(crate) origin: OwnerProcess,
}

static SHARED: Mutex<Weak<Threads>> = Mutex::new(Weak::new());

impl Threads {
    pub(crate) fn shared() -> io::Result<Arc<Self>> {
        let mut shared = lock(&SHARED);
        if let Some(threads) = shared.upgrade() {
            if threads.origin.is_here() {
                return Ok(threads);
            }
            // Inherited through a fork: the threads do not exist here, so `Drop` must not run.
            std::mem::forget(threads);
        }
        let timer = Timer::default();
        let reactor = Reactor::new()?;
        let pacing = Arc::default();
        let releases = DetachedReleases::default();
        let origin = OwnerProcess::here();
        let threads = Arc::new(Self { timer, reactor, pacing, releases, origin });
        *shared = Arc::downgrade(&threads);
        Ok(threads)
    }

    /// The threads of this process, if it has a mutex. It waits only briefly for `SHARED`, which
    /// may be locked forever in a forked child.
    pub(crate) fn existing() -> Option<Arc<Self>> {
        let back_off = || {
            std::thread::sleep(Duration::from_millis(1));
            None
        };
        let threads = (0..100).find_map(|_| try_lock(&SHARED).or_else(back_off))?.upgrade()?;
        if threads.origin.is_here() {
            return Some(threads);
        }
        std::mem::forget(threads);
        None
    }

    pub(crate) fn start(&self) -> io::Result<()> {
        self.timer.start()?;
        self.reactor.start()
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if self.origin.is_here() {
            self.timer.stop();
            self.reactor.stop();
        }
    }
}
