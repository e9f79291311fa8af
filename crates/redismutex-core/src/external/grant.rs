//! A lock that is held: its renewals and its release.

use super::{Cleanup, Error, NoteEnd, Reply, Step, answered};
use crate::engine::Lease;
use crate::machine::{self, AFTER_LEASE, Extended, LossReason, Next, PendingRelease};
use crate::protocol::Fault;
use crate::{Fence, Instant, Settings};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A lock that is held. It is yours to renew when it is due, and to release.
pub struct Grant(Arc<Lease>);

impl Grant {
    pub(super) fn new(lease: Arc<Lease>) -> Self {
        Self(lease)
    }

    /// The same lock, for the operation that releases it if it does not reach its user.
    pub(super) fn shared(&self) -> Self {
        Self(self.0.clone())
    }

    /// The owner token.
    pub fn token(&self) -> &str {
        &self.0.token
    }

    /// The fencing token; `None` on a server that runs no scripts.
    pub fn fence(&self) -> Option<Fence> {
        self.0.fence
    }

    /// Whether the lock is guaranteed to be ours.
    pub fn is_valid(&self, now: Instant) -> bool {
        self.0.is_valid(now)
    }

    /// For how long the lock is guaranteed to be ours.
    pub fn remaining(&self, now: Instant) -> Duration {
        self.0.remaining(now)
    }

    /// Why the lock was lost; `None` while it is held, and after a release.
    pub fn loss(&self, now: Instant) -> Option<LossReason> {
        self.0.loss_at(now)
    }

    /// Why the last renewal failed; `None` after one that succeeded.
    pub fn renewal_fault(&self) -> Option<Fault> {
        self.0.renewal_fault()
    }

    /// In what time the lease is to be renewed.
    pub fn renewal_due(&self, now: Instant) -> Duration {
        now.until(self.0.renewal_due(now))
    }

    /// Renews the lease for as long as before.
    pub fn renew(&self) -> Extension {
        Extension::new(self.0.clone(), None)
    }

    /// Makes the lease last for `expiry` from now; this replaces the time that was left.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an expiry that is too short or too long.
    pub fn extend(&self, expiry: Duration) -> Result<Extension, Error> {
        let settings = Settings { expiry, ..Settings::default() };
        settings.check_values().map_err(|message| Error::Invalid { message })?;
        Ok(Extension::new(self.0.clone(), Some(expiry)))
    }

    /// Notes with which exit code the run ended that [`Once`](super::Once) began under this lock.
    pub fn note_end(&self, exit_code: u8) -> NoteEnd {
        NoteEnd::new(self.0.clone(), exit_code)
    }

    /// Begins to give the lock back: from now on it is not ours.
    pub fn release(&self, now: Instant) -> Release {
        let release = machine::Release::new(now, self.0.deadline(), self.0.loss_at(now));
        self.0.end();
        Release { release, lease: self.0.clone(), state: State::AskAt(now) }
    }

    /// Forgets the lock: the lease runs out by itself.
    pub fn leak(&self) {
        self.0.end();
    }
}

/// Shows no owner token.
impl fmt::Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Grant").field("fence", &self.0.fence).finish_non_exhaustive()
    }
}

/// A renewal or an extension in progress. Done with the time until the next renewal, or `None`
/// where nothing is left to renew: the lock is lost, or held until the end of `max_hold`.
///
/// Dropped without an answer, it tells the lease that the request may still be executed.
pub struct Extension {
    lease: Arc<Lease>,
    /// The expiry that the user asked for; `None` for a renewal.
    expiry: Option<Duration>,
    /// The request under way, and when it was handed out.
    asked: Option<(machine::Extension, Instant)>,
    state: State<Option<Duration>>,
}

enum State<T> {
    AskAt(Instant),
    Over(Result<T, Error>),
}

impl Extension {
    fn new(lease: Arc<Lease>, expiry: Option<Duration>) -> Self {
        Self { lease, expiry, asked: None, state: State::AskAt(Instant(0)) }
    }

    /// What to do now.
    ///
    /// # Errors
    /// [`Error::Fault`] where the server refuses the extension, and will again.
    pub fn step(&mut self, now: Instant) -> Result<Step<Option<Duration>>, Error> {
        match &self.state {
            State::AskAt(at) if now < *at => return Ok(Step::Wait(now.until(*at))),
            State::AskAt(_) => {}
            State::Over(outcome) => return outcome.clone().map(Step::Done),
        }
        self.abandon();
        let begun = match self.expiry {
            Some(expiry) => self.lease.extend(now, expiry),
            None => self.lease.renew(now, false),
        };
        let Some(extension) = begun else { return Ok(Step::Done(None)) };
        self.lease.written(now, &extension, None);
        let request = self.lease.request(&extension);
        self.asked = Some((extension, now));
        Ok(Step::Ask(request))
    }

    /// What came of the request.
    pub fn answered(&mut self, now: Instant, reply: Reply) {
        let Some((extension, asked)) = self.asked.take() else { return };
        let answered = answered(asked, now, reply);
        self.state = match self.lease.answered(now, &extension, answered).0 {
            Extended::Lasts(next) => State::Over(Ok(Some(now.until(next)))),
            Extended::Lost => State::Over(Ok(None)),
            Extended::RetryAt(when) => State::AskAt(when),
            Extended::Refused(fault) => {
                State::Over(Err(Error::Fault { key: self.lease.keys.lock.clone(), fault }))
            }
        };
    }

    fn abandon(&mut self) {
        if let Some((extension, asked)) = self.asked.take() {
            self.lease.abandoned(asked, &extension);
        }
    }
}

impl Drop for Extension {
    fn drop(&mut self) {
        self.abandon();
    }
}

/// A release in progress.
pub struct Release {
    release: machine::Release,
    lease: Arc<Lease>,
    state: State<()>,
}

impl Release {
    /// What to do now.
    ///
    /// # Errors
    /// [`Error::Lost`] if the lock was no longer ours; [`Error::Fault`] if the server did not
    /// answer, or refuses.
    pub fn step(&mut self, now: Instant) -> Result<Step<()>, Error> {
        match &self.state {
            State::AskAt(at) if now < *at => Ok(Step::Wait(now.until(*at))),
            State::AskAt(_) => Ok(Step::Ask(self.pending().request())),
            State::Over(outcome) => outcome.clone().map(Step::Done),
        }
    }

    /// What came of the request.
    pub fn answered(&mut self, now: Instant, reply: Reply) {
        self.state = match self.release.answered(now, reply) {
            Next::RetryAt(when) => State::AskAt(when),
            Next::Done(outcome) => State::Over(Error::of_release(&self.lease.keys.lock, outcome)),
        };
    }

    /// The same for the background, where nobody waits for it.
    pub fn cleanup(&self) -> Cleanup {
        Cleanup::new(self.pending())
    }

    fn pending(&self) -> PendingRelease {
        let (keys, token) = (self.lease.keys.clone(), self.lease.token.clone());
        let until = self.lease.deadline() + AFTER_LEASE + self.lease.expiry() / 10;
        PendingRelease::new(keys, token, until)
    }
}
