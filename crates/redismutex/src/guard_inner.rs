//! The implementation that the async and the blocking `Guard` share.

use crate::runtime::client::Client;
use crate::runtime::os::OsEnv;
use crate::runtime::telemetry::HoldMetrics;
use crate::{Error, Lease};
use redismutex_core::engine::{ExtendOutcome, HeldLock, Lease as Shared, extend, leak, release};
use redismutex_core::machine::ReleaseOutcome;
use redismutex_core::protocol::Key;
use redismutex_core::{Fence, Settings};
use std::sync::Arc;
use std::time::Duration;

/// A held lock, which is released on drop.
pub(crate) struct GuardInner {
    /// `None` only during a drop or release. The metrics are dropped after the lock, so that a slow
    /// recorder cannot delay the release. Boxed because guards are moved often.
    held: Option<Box<(HeldLock<OsEnv>, HoldMetrics)>>,
    pub(crate) client: Arc<Client>,
}

impl GuardInner {
    pub(crate) fn new(held: HeldLock<OsEnv>, client: Arc<Client>) -> Self {
        let holding = HoldMetrics::new(&held.lease().label);
        Self { held: Some(Box::new((held, holding))), client }
    }

    fn shared(&self) -> &Arc<Shared> {
        self.held.as_ref().expect("it is held until it is consumed").0.lease()
    }

    pub(crate) fn lease(&self) -> Lease {
        Lease::new(self.shared().clone(), self.client.env().origin())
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

    pub(crate) fn is_valid(&self) -> bool {
        self.lease().is_valid()
    }

    pub(crate) fn remaining(&self) -> Duration {
        self.lease().remaining()
    }

    /// Takes the lock out of the guard. `None` in a forked child, because the parent holds it.
    fn consume(mut self) -> Option<(HeldLock<OsEnv>, HoldMetrics)> {
        let held = self.held.take();
        if self.client.env().is_of_this_process() {
            return held.map(|held| *held);
        }
        std::mem::forget(held);
        None
    }

    async fn release_raw(self) -> Option<ReleaseOutcome> {
        // Keep the client alive, because its watchdog has to retry a release that fails.
        let _client = self.client.clone();
        let (held, _holding) = self.consume()?;
        Some(release(held).await)
    }

    pub(crate) async fn release(self) -> Result<(), Error> {
        let key = self.key().clone();
        match self.release_raw().await {
            Some(outcome) => Error::of_release(&key, outcome),
            None => Err(Error::lost(&key, None)),
        }
    }

    /// Releases the lock. A failed release is no error if the work ended within the lease.
    pub(crate) async fn release_after_work(self) -> Result<(), Error> {
        let (key, was_valid) = (self.key().clone(), self.is_valid());
        match self.release_raw().await {
            Some(outcome) if was_valid && outcome.work_is_valid() => Ok(()),
            Some(outcome) => Error::of_release(&key, outcome),
            None => Err(Error::lost(&key, None)),
        }
    }

    /// Releases the lock. An error in `work` takes precedence over an error of the release.
    pub(crate) async fn finish_work<T, E: From<Error>>(self, work: Result<T, E>) -> Result<T, E> {
        let released = self.release_after_work().await;
        work.and_then(|value| released.map(|()| value).map_err(E::from))
    }

    pub(crate) async fn extend(&mut self, expiry: Duration) -> Result<(), Error> {
        let settings = Settings { expiry, ..Settings::default() };
        settings.check_values().map_err(Error::config)?;
        self.client.servers.check_expiry(expiry).map_err(Error::config)?;
        let lease = self.lease();
        let held = self.held.as_deref_mut().filter(|_| self.client.env().is_of_this_process());
        let Some((held, _)) = held else { return Err(Error::lost(self.key(), None)) };
        match extend(held, expiry).await {
            ExtendOutcome::Extended => Ok(()),
            ExtendOutcome::Lost => Err(lease.error()),
            ExtendOutcome::Refused(fault) => Err(Error::of_fault(Some(self.key()), fault)),
        }
    }

    /// Stops renewal without releasing, so that the lease expires.
    pub(crate) fn leak(self) {
        self.consume().into_iter().for_each(|(held, _holding)| leak(held));
    }

    pub(crate) fn into_value(self) -> String {
        let value = self.value().to_owned();
        self.leak();
        value
    }

    /// Leaves the release to the background, without any I/O here.
    pub(crate) fn release_later(self) {
        // Keep the client alive until the release has been queued for its watchdog.
        let _client = self.client.clone();
        self.consume().into_iter().for_each(|(held, _holding)| held.release_later());
    }
}

impl Drop for GuardInner {
    fn drop(&mut self) {
        if self.held.is_some() && !self.client.env().is_of_this_process() {
            std::mem::forget(self.held.take());
        }
    }
}
