//! A held lock, its renewals and its release.

use super::{Acquisition, Cleanup, EarlyRelease, Error, NoteEnd, Operation, Reply, Step, response};
use crate::engine::FailureReport;
use crate::engine::{EventKind, Lease, Observer};
use crate::machine::ReleaseOutcome::{Denied, Lost, Released, Unknown};
use crate::machine::{self, AFTER_LEASE, ExtensionResult, LossReason, PendingRelease, ReleaseStep};
use crate::protocol::Fault;
use crate::{Fence, Instant, Settings};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// An extension may shorten the lease at any time, and does not move the driver's timer.
const LONGEST_TIMER: Duration = Duration::from_secs(1);

/// A held lock. The driver must renew and release it.
pub struct Grant(pub(super) Arc<Lease>);

impl Grant {
    /// A second handle, for releasing the lock if the grant never reaches the user.
    pub(super) fn shared(&self) -> Self {
        Self(self.0.clone())
    }

    /// The owner token.
    pub fn token(&self) -> &str {
        &self.0.token
    }

    /// The lease, which lives as long as any copy of this grant.
    pub fn lease(&self) -> &Arc<Lease> {
        &self.0
    }

    /// The fencing token; `None` on a server that runs no scripts.
    pub fn fence(&self) -> Option<Fence> {
        self.0.fence
    }

    /// Whether the lease is held at `now`.
    pub fn is_valid(&self, now: Instant) -> bool {
        self.0.is_valid(now)
    }

    /// The time until the deadline; zero if the lease is not valid.
    pub fn remaining(&self, now: Instant) -> Duration {
        self.0.remaining(now)
    }

    /// Why the lock was lost; `None` while it is held, and after a release.
    pub fn loss(&self, now: Instant) -> Option<LossReason> {
        self.0.loss_at(now)
    }

    /// See [`Lease::observe`]. The driver must also call [`on_timer`](Self::on_timer).
    pub fn observe(&self, observer: Observer) {
        self.0.observe(observer);
    }

    /// Reports the loss at the deadline, and a renewal that is overdue, because the user's client
    /// may never time out. Returns the time until the next call; `None` once the lease has ended.
    pub fn on_timer(&self, now: Instant) -> Option<Duration> {
        let left = now.until(self.0.expire(now).err()?);
        let overdue_below = self.0.expiry() / 2;
        if left > overdue_below {
            return Some((left - overdue_below).min(LONGEST_TIMER));
        }
        if !self.0.max_hold_ends_before(now + self.0.expiry()) {
            // The server need not be the cause: after a freeze, no request has been sent yet.
            let fault = Fault::unknown("the renewal is overdue");
            self.0.notify(&EventKind::RenewalFailed { fault, left });
            // But the process runs now, so a healthy server would renew the lease in time.
            self.0.blame_server();
        }
        Some(left.min(LONGEST_TIMER))
    }

    /// See [`Lease::keep_for`].
    pub fn keep_for(&self, now: Instant, min_hold: Duration) {
        self.0.keep_for(now, min_hold);
    }

    /// Tells whether the driver renews the lease, which decides the reason of a loss.
    pub fn set_renewal(&self, renews: bool) {
        self.0.set_renewal(renews);
    }

    /// The time until the next renewal.
    pub fn renewal_due(&self, now: Instant) -> Duration {
        now.until(self.0.renewal_due(now))
    }

    /// Renews the lease with its current expiry.
    pub fn renew(&self) -> Extension {
        Extension::new(self.0.clone(), None)
    }

    /// Sets the lease to `expiry` from now, replacing the remaining time.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an expiry that is too short or too long.
    pub fn extend(&self, expiry: Duration) -> Result<Extension, Error> {
        let settings = Settings { expiry, ..Settings::default() };
        settings.check_values().map_err(|message| Error::Invalid { message })?;
        Ok(Extension::new(self.0.clone(), Some(expiry)))
    }

    /// Records the exit code of the run that [`Once`](super::Once) started under this lock.
    pub fn note_end(&self, exit_code: u8) -> NoteEnd {
        NoteEnd::new(self.0.clone(), exit_code)
    }

    /// Starts to turn this mutex into a read lock, and ends this lease. `renews` is whether the
    /// driver renews the lock; if not, the read lock lasts only for the rest of the lease.
    ///
    /// If the acquisition ends without a grant, run its cleanup and that of
    /// [`release`](Self::release), because the server may have either owner token.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a share or a server without scripts, and [`Error::Lost`] for a lease
    /// that is not valid. The grant is unchanged then.
    pub fn downgrade(&self, now: Instant, renews: bool) -> Result<Acquisition, Error> {
        self.0.reader_token().map_err(|why| Error::Invalid { message: why.into() })?;
        let key = &self.0.keys.lock;
        if !self.is_valid(now) {
            return Err(Error::Lost { key: key.clone(), reason: self.loss(now) });
        }
        let settings = self.0.reader_settings(now, renews);
        // The acquisition makes the reader's token by putting the share's prefix before this one.
        let token = self.token();
        let mut reader = Acquisition::adopt(key.as_bytes(), token, token, &settings, true, now)?;
        reader.kept_until = self.0.kept_until();
        self.0.end();
        Ok(reader)
    }

    /// Starts the release. The lease ends immediately.
    pub fn release(&self, now: Instant) -> Release {
        self.0.end_at(now);
        let deadline = self.0.deadline();
        let loss = self.0.loss();
        let limits = crate::TimeLimits::default();
        let early = self.0.early_release();
        let release = machine::Release::new(now, deadline, loss, limits, self.0.patience)
            .after_attempt(early.and_then(EarlyRelease::doubt));
        let mut release = Release { release, lease: self.0.clone(), state: Progress::SendAt(now) };
        if early.is_some_and(EarlyRelease::is_confirmed) {
            release.finish(release.release.released());
        }
        release
    }

    /// Ends the lease without a release: the key expires.
    pub fn leak(&self) {
        self.0.end();
    }
}

/// Omits the owner token.
impl fmt::Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Grant").field("fence", &self.0.fence).finish_non_exhaustive()
    }
}

/// A renewal or an extension in progress. Ends with the time until the next renewal, or `None` if
/// the lock is lost or has reached `max_hold`.
///
/// If dropped without a reply, the request is recorded as possibly executed.
pub struct Extension {
    lease: Arc<Lease>,
    /// The expiry that the user asked for; `None` for a renewal.
    expiry: Option<Duration>,
    /// The request in flight, and when `step` returned it.
    in_flight: Option<(machine::Extension, Instant)>,
    state: Progress<Option<Duration>>,
}

/// When to send an operation's next request, or the operation's result.
enum Progress<T> {
    SendAt(Instant),
    Finished(Result<T, Error>),
}

impl Extension {
    fn new(lease: Arc<Lease>, expiry: Option<Duration>) -> Self {
        Self { lease, expiry, in_flight: None, state: Progress::SendAt(Instant(0)) }
    }

    /// Returns the next action.
    ///
    /// # Errors
    /// [`Error::Fault`] if the server refuses the extension permanently.
    pub fn step(&mut self, now: Instant) -> Result<Step<Option<Duration>>, Error> {
        match &self.state {
            Progress::SendAt(at) if now < *at => return Ok(Step::Wait(now.until(*at))),
            Progress::SendAt(_) => {}
            Progress::Finished(outcome) => return outcome.clone().map(Step::Done),
        }
        self.abandon();
        let begun = match self.expiry {
            Some(expiry) => self.lease.extend(now, expiry).map(|started| started.extension),
            None => self.lease.renew(now, false),
        };
        let Some(extension) = begun else { return Ok(Step::Done(None)) };
        self.lease.written(now, &extension, None);
        let request = self.lease.request(&extension);
        self.in_flight = Some((extension, now));
        Ok(Step::Ask(request))
    }

    /// Handles the reply to the last request.
    pub fn answered(&mut self, now: Instant, reply: Reply) {
        let Some((extension, sent_at)) = self.in_flight.take() else { return };
        let response = response(sent_at, now, reply);
        self.state = match self.lease.on_response(now, &extension, response, FailureReport::Due).0 {
            ExtensionResult::Extended(next) => Progress::Finished(Ok(Some(now.until(next)))),
            ExtensionResult::Lost => Progress::Finished(Ok(None)),
            ExtensionResult::RetryAt(when) => Progress::SendAt(when),
            ExtensionResult::Refused(fault) => Progress::Finished(Err(Error::Fault {
                key: self.lease.keys.lock.clone(),
                fault,
                operation: Operation::Extend,
            })),
        };
    }

    fn abandon(&mut self) {
        if let Some((extension, sent_at)) = self.in_flight.take() {
            self.lease.abandoned(sent_at, &extension);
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
    state: Progress<()>,
}

impl Release {
    /// Returns the next action.
    ///
    /// # Errors
    /// [`Error::Lost`] if the lock had been lost; [`Error::Fault`] if the server was unavailable or
    /// refused the release.
    pub fn step(&mut self, now: Instant) -> Result<Step<()>, Error> {
        match &self.state {
            Progress::SendAt(at) if now < *at => Ok(Step::Wait(now.until(*at))),
            Progress::SendAt(_) => Ok(Step::Ask(self.pending().request(now))),
            Progress::Finished(outcome) => outcome.clone().map(Step::Done),
        }
    }

    /// Handles the reply to the last request.
    pub fn answered(&mut self, now: Instant, reply: Reply) {
        match self.release.on_response(now, reply) {
            ReleaseStep::RetryAt(when) => self.state = Progress::SendAt(when),
            ReleaseStep::Done(outcome) => self.finish(outcome),
        }
    }

    fn finish(&mut self, outcome: machine::ReleaseOutcome) {
        let key = || self.lease.keys.lock.clone();
        self.state = Progress::Finished(match outcome {
            Released => Ok(()),
            Lost(reason) => Err(Error::Lost { key: key(), reason: Some(reason) }),
            Unknown(fault) | Denied(fault) => {
                Err(Error::Fault { key: key(), fault, operation: Operation::Release })
            }
        });
    }

    /// Returns this release as a [`Cleanup`], to be run in the background.
    pub fn cleanup(&self) -> Cleanup {
        Cleanup::new(self.pending())
    }

    fn pending(&self) -> PendingRelease {
        let keys = self.lease.keys.clone();
        let token = self.lease.token.clone();
        let until = self.lease.deadline() + AFTER_LEASE + self.lease.expiry() / 10;
        let longest_lease = self.lease.expiry();
        let kept_until = self.lease.kept_until();
        PendingRelease { longest_lease, kept_until, ..PendingRelease::new(keys, token, until) }
    }
}
