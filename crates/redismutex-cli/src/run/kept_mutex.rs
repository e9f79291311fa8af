//! The mutex that all attempts of `lead` or `once --repeat` share.

use crate::args::ServerArgs;
use crate::exit::Failure;
use crate::releases;
use crate::server::refused_login::{self, RefusedLogin};
use redismutex::Error;
use redismutex::blocking::{Builder, RedisMutex};
use redismutex_core::engine::lock;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Connections that are younger than this stay, because the library would delay new ones.
const CONNECTIONS_REUSED_FOR: Duration = Duration::from_secs(1);

/// A new mutex would know neither the server nor its outage, and so could take a restarted server
/// for a new one, which has no pause.
pub(super) struct KeptMutex {
    kept: Mutex<Option<Kept>>,
    pub(super) login: RefusedLogin,
}

struct Kept {
    mutex: RedisMutex,
    /// When its connections were last replaced.
    connected: Instant,
}

impl KeptMutex {
    pub(super) fn new(args: &ServerArgs) -> Self {
        Self { kept: Mutex::default(), login: RefusedLogin::new(args) }
    }

    /// The mutex for the next attempt.
    pub(super) fn for_attempt(&self, builder: &Builder) -> Result<RedisMutex, Error> {
        let mut kept = lock(&self.kept);
        if let Some(kept) = kept.as_ref() {
            return Ok(kept.mutex.clone());
        }
        let mutex = new_mutex(builder)?;
        *kept = Some(Kept { mutex: mutex.clone(), connected: Instant::now() });
        Ok(mutex)
    }

    /// Connects anew for at most `limit`, because the server's name may have moved while the old
    /// server keeps its connections open.
    pub(super) fn follow_name(&self, limit: Duration) {
        if let Some(kept) = lock(&self.kept).as_mut()
            && kept.connected.elapsed() >= CONNECTIONS_REUSED_FOR
        {
            // The next attempt meets the same error, and reports it.
            let _ = redismutex::unstable::reconnect(&kept.mutex, limit);
            kept.connected = Instant::now();
        }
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
        let is_refused = cause.is_some_and(|it| it.code().is_some_and(|code| code != "LOADING"));
        if !self.login.gives_up(is_refused) {
            return Ok(outcome?);
        }
        let is_about_login = cause.is_some_and(refused_login::is_about_login);
        let Err(lasting) = builder.clone().connect() else { return Ok(outcome?) };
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
