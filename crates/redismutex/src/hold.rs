//! A lock that is ours: the inside of both guards.

use crate::runtime::core::Core;
use crate::runtime::os::Os;
use crate::runtime::telemetry::Holding;
use crate::{Error, Lease};
use redismutex_core::engine::{ExtendOutcome, HeldLock, Lease as Shared, extend, leak, release};
use redismutex_core::machine::Outcome;
use redismutex_core::protocol::Key;
use redismutex_core::{Fence, Settings};
use std::sync::Arc;
use std::time::Duration;

/// A lock that is ours. Dropped, it is given back.
pub(crate) struct Hold {
    /// `None` only while it is being dropped or released. What is counted ends after the lock: a
    /// slow recorder must not delay the release. In a box: guards are moved often.
    held: Option<Box<(HeldLock<Os>, Holding)>>,
    pub(crate) core: Arc<Core>,
}

impl Hold {
    pub(crate) fn new(held: HeldLock<Os>, core: Arc<Core>) -> Self {
        let holding = Holding::new(&held.lease().label);
        Self { held: Some(Box::new((held, holding))), core }
    }

    fn shared(&self) -> &Arc<Shared> {
        self.held.as_ref().expect("it is held until it is consumed").0.lease()
    }

    pub(crate) fn lease(&self) -> Lease {
        Lease::new(self.shared().clone(), self.core.env().origin())
    }

    pub(crate) fn keys(&self) -> &Arc<redismutex_core::protocol::LockKeys> {
        &self.shared().keys
    }

    pub(crate) fn key(&self) -> &Key {
        &self.keys().lock
    }

    pub(crate) fn value(&self) -> &str {
        &self.shared().token
    }

    pub(crate) fn fence(&self) -> Option<Fence> {
        self.shared().fence
    }

    /// Whether the lock is ours now. A forked child holds nothing.
    pub(crate) fn is_valid(&self) -> bool {
        self.lease().is_valid()
    }

    pub(crate) fn remaining(&self) -> Duration {
        self.lease().remaining()
    }

    /// Takes it out; `None` in a forked child, whose parent has it.
    fn consume(mut self) -> Option<(HeldLock<Os>, Holding)> {
        let held = self.held.take();
        if self.core.env().is_of_this_process() {
            return held.map(|held| *held);
        }
        std::mem::forget(held);
        None
    }

    /// Gives the lock back; `None` in a forked child.
    async fn give_back(self) -> Option<Outcome> {
        // This may be the last handle, and the watchdog has to retry a release that fails.
        let _core = self.core.clone();
        let (held, _holding) = self.consume()?;
        Some(release(held).await)
    }

    /// Gives the lock back.
    pub(crate) async fn release(self) -> Result<(), Error> {
        let key = self.key().clone();
        match self.give_back().await {
            Some(outcome) => Error::of_release(&key, outcome),
            None => Err(Error::lost(&key, None)),
        }
    }

    /// Gives the lock back after work under it: the work counts unless it outlived the lock.
    pub(crate) async fn release_after_work(self) -> Result<(), Error> {
        let (key, was_valid) = (self.key().clone(), self.is_valid());
        match self.give_back().await {
            Some(outcome) if was_valid && outcome.work_is_valid() => Ok(()),
            Some(outcome) => Error::of_release(&key, outcome),
            None => Err(Error::lost(&key, None)),
        }
    }

    /// The end of work that could fail. Its own error comes before whatever the release has to say.
    pub(crate) async fn finish_work<T, E: From<Error>>(self, work: Result<T, E>) -> Result<T, E> {
        let released = self.release_after_work().await;
        work.and_then(|value| released.map(|()| value).map_err(E::from))
    }

    pub(crate) async fn extend(&mut self, expiry: Duration) -> Result<(), Error> {
        let settings = Settings { expiry, ..Settings::default() };
        settings.check_values().map_err(Error::config)?;
        self.core.servers.check_expiry(expiry).map_err(Error::config)?;
        let lease = self.lease();
        let held = self.held.as_deref_mut().filter(|_| self.core.env().is_of_this_process());
        let Some((held, _)) = held else { return Err(Error::lost(self.key(), None)) };
        match extend(held, expiry).await {
            ExtendOutcome::Extended => Ok(()),
            ExtendOutcome::Lost => Err(lease.error()),
            ExtendOutcome::Refused(fault) => Err(Error::of_fault(Some(self.key()), fault)),
        }
    }

    /// Forgets the lock: the lease runs out by itself.
    pub(crate) fn leak(self) {
        self.consume().into_iter().for_each(|(held, _holding)| leak(held));
    }

    /// Forgets the lock, and returns the owner token by which another process can adopt it.
    pub(crate) fn into_value(self) -> String {
        let value = self.value().to_owned();
        self.leak();
        value
    }

    /// Gives the lock back from the background, without any I/O here.
    pub(crate) fn release_later(self) {
        // This may be the last handle, and the watchdog must not end before it has the release.
        let _core = self.core.clone();
        self.consume().into_iter().for_each(|(held, _holding)| held.release_later());
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        if self.held.is_some() && !self.core.env().is_of_this_process() {
            std::mem::forget(self.held.take());
        }
    }
}
