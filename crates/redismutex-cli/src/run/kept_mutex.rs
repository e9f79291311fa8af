//! The mutex that all attempts of `lead` or `once --repeat` share.

use crate::args::ServerArgs;
use crate::exit::Failure;
use crate::releases;
use crate::server::refused_login::{self, RefusedLogin};
use redismutex::Error;
use redismutex::blocking::{Builder, RedisMutex};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// A new mutex would know neither the server nor its outage, and so could take a restarted server
/// for a new one, which has no pause. New connections would follow a name that has moved, but each
/// host at another time, so that two of them could run the job side by side.
pub(super) struct KeptMutex {
    mutex: OnceLock<RedisMutex>,
    pub(super) login: RefusedLogin,
    has_failed_to_connect: AtomicBool,
}

impl KeptMutex {
    pub(super) fn new(args: &ServerArgs) -> Self {
        Self {
            mutex: OnceLock::new(),
            login: RefusedLogin::new(args),
            has_failed_to_connect: AtomicBool::new(false),
        }
    }

    /// Takes the outcome of an attempt to connect. Returns whether it is a success after a failure.
    pub(super) fn has_reconnected(&self, is_connected: bool) -> bool {
        let had_failed = self.has_failed_to_connect.swap(!is_connected, Ordering::Relaxed);
        had_failed && is_connected
    }

    /// The mutex for the next attempt.
    pub(super) fn for_attempt(&self, builder: &Builder) -> Result<RedisMutex, Error> {
        if let Some(mutex) = self.mutex.get() {
            return Ok(mutex.clone());
        }
        let mutex = new_mutex(builder)?;
        Ok(self.mutex.get_or_init(|| mutex).clone())
    }

    /// Takes the outcome of an attempt to connect, and makes a refusal that has lasted permanent.
    ///
    /// A mutex that has logged in before takes every refusal for an outage. So a new mutex judges
    /// it, once [`RefusedLogin`] has given up.
    pub(super) fn judge(
        &self,
        outcome: Result<(), Error>,
        builder: &Builder,
    ) -> Result<(), Failure> {
        let cause = outcome.as_ref().err().and_then(refused_login::outage_cause);
        // A server that loads is about to accept the login, or to refuse it for the first time.
        let is_refused = cause.is_some_and(|it| it.code().is_some() && !it.fault().is_loading());
        if !self.login.gives_up(is_refused) {
            return Ok(outcome?);
        }
        let is_about_login = cause.is_some_and(|it| it.fault().is_refused_login());
        // Building fails while a TLS file is being replaced, which says nothing about the refusal.
        let Ok(judge) = builder.clone().build() else { return Ok(outcome?) };
        let Err(lasting) = redismutex::unstable::connect(&judge) else { return Ok(outcome?) };
        let mut failure = Failure::from(lasting);
        if is_about_login && !failure.is_outage {
            failure.message = refused_login::with_remedy(&failure.message);
        }
        Err(failure)
    }
}

/// Builds a mutex whose releases the exit waits for.
pub(super) fn new_mutex(builder: &Builder) -> Result<RedisMutex, Error> {
    builder.clone().build().inspect(releases::watch)
}
