//! Blocking access to the failover pause of each primary, for the command line.

use crate::blocking::server::in_time;
use crate::blocking::{RedisMutex, Server};
use crate::runtime::block_on::park_until;
use crate::runtime::os::OsEnv;
use crate::{Error, Inspection};
use redismutex_core::engine::{Env as _, Lane};
use redismutex_core::protocol::{Fault, LockKeys};
use redismutex_core::{Instant, engine};
use std::sync::Arc;
use std::time::Duration;

pub use redismutex_core::engine::PauseStatus;

/// Makes `mutex` neither read nor write the failover pause, so that a test lock leaves no record
/// behind. Its locks are then unsafe after a failover or a restart.
pub fn ignore_pauses(mutex: &RedisMutex) {
    mutex.0.client.servers.inbox().ignore_pauses();
}

/// The blocking form of [`engine::Primary::young_wait`]. `None` also if the server cannot be read.
pub fn young_wait(mutex: &RedisMutex, key: &[u8]) -> Option<Duration> {
    let keys = LockKeys::of(key).ok()?;
    Primary::wait(engine::Primary::young_wait(&mutex.0.client.servers, &keys)).ok()?
}

/// Whether the pause in `inspection` is only the wait at a young server. That is the reader's own
/// wait, or one that a client has recorded, which can outlast the reader's [`young_wait`].
pub fn shows_young_wait(inspection: &Inspection) -> bool {
    inspection.is_young_wait
}

/// Whether a wait at a young server for `left` more counts against a call's own limit.
pub fn is_long_young_wait(mutex: &RedisMutex, key: &[u8], left: Duration) -> bool {
    LockKeys::of(key).is_ok_and(|keys| mutex.0.client.servers.is_long_young_wait(&keys, left))
}

/// See [`engine::Primary::run_ids`]. Empty for an invalid key.
pub fn run_ids(mutex: &RedisMutex, key: &[u8]) -> Vec<Option<Arc<str>>> {
    let of = |keys| engine::Primary::run_ids(&mutex.0.client.servers, &keys);
    LockKeys::of(key).map(of).unwrap_or_default()
}

/// The blocking form of [`engine::Primary`], which documents the methods and their errors.
#[derive(Clone)]
pub struct Primary {
    /// Keeps the connections open.
    mutex: RedisMutex,
    inner: engine::Primary<OsEnv>,
}

#[allow(missing_docs, clippy::missing_errors_doc, reason = "see `engine::Primary`")]
impl Primary {
    pub fn all(mutex: &RedisMutex, longest_lease: Option<Duration>) -> Result<Vec<Self>, Error> {
        mutex.servers()?;
        let all = engine::Primary::all(&mutex.0.client.servers, longest_lease);
        Ok(all.into_iter().map(|inner| Self { mutex: mutex.clone(), inner }).collect())
    }

    pub fn of_voter(
        mutex: &RedisMutex,
        voter: usize,
        longest_lease: Option<Duration>,
    ) -> Result<Vec<Self>, Error> {
        let client = &mutex.0.client;
        client.ready()?;
        let all = engine::Primary::of_voter(&client.servers, voter, longest_lease);
        let all = in_time(mutex, client.env().limits().slow_call(), all)?;
        Ok(all.into_iter().map(|inner| Self { mutex: mutex.clone(), inner }).collect())
    }

    pub fn server(&self) -> Server {
        Server::new(&self.mutex, self.inner.node().clone(), Lane::Callers)
    }

    /// See [`engine::Node::confirm`].
    pub fn confirm(&self, info: &str) -> Result<(), Error> {
        let node = self.inner.node();
        in_time(&self.mutex, node.env().limits().slow_call(), node.confirm(info))
    }

    #[must_use]
    pub fn with_home_slots(self) -> Self {
        Self { inner: self.inner.with_home_slots(), ..self }
    }

    pub fn address(&self) -> String {
        self.inner.address()
    }

    pub fn fails_over(&self) -> bool {
        self.inner.fails_over()
    }

    pub fn is_in_cluster(&self) -> bool {
        self.inner.is_in_cluster()
    }

    pub fn pauses_for_leases(&self) -> bool {
        self.inner.pauses_for_leases()
    }

    pub fn declared(&self) -> Duration {
        self.inner.declared()
    }

    pub fn fallback_wait(&self) -> Option<Duration> {
        self.inner.fallback_wait()
    }

    pub fn status(&self) -> Result<PauseStatus, Error> {
        self.ask(self.inner.status())
    }

    pub fn stop(&self) -> Result<Option<Fault>, Error> {
        self.ask(self.inner.stop())
    }

    pub fn end_stop(&self) -> Result<(), Error> {
        self.ask(self.inner.end_stop())
    }

    pub fn end_stop_in(&self, database: u32) -> Result<(), Error> {
        self.ask(self.inner.end_stop_in(database))
    }

    pub fn other_databases(&self, own: u32) -> Result<Vec<u32>, Error> {
        self.ask(self.inner.other_databases(own))
    }

    pub fn prove(&self) -> Result<(), Error> {
        self.ask(self.inner.prove())
    }

    pub fn end_pause(&self, seen: &PauseStatus) -> Result<bool, Error> {
        self.ask(self.inner.end_pause(seen))
    }

    pub fn set_length(&self, seen: &PauseStatus, longest: Duration) -> Result<bool, Error> {
        self.ask(self.inner.set_length(seen, longest))
    }

    fn ask<T>(&self, work: impl Future<Output = Result<T, Fault>>) -> Result<T, Error> {
        let advised = |fault: Fault| {
            // Only a script can read or change a pause.
            let fault = fault.without_remedy_of_commands();
            if self.is_in_cluster() { fault.in_cluster() } else { fault }
        };
        Self::wait(async { work.await.map_err(advised) })
    }

    fn wait<T>(work: impl Future<Output = Result<T, Fault>>) -> Result<T, Error> {
        // The reactor reads the connections that `work` uses. A thread that blocks in a read of the
        // callers' connection would notice their replies late.
        let outcome = park_until(Instant::NEVER, work).ok_or(Error::Interrupted)?;
        outcome.map_err(|fault| Error::of_fault(None, fault))
    }
}
