//! Begins the renewals and extensions of a lease, and turns their responses into events.

use super::Lease;
use crate::engine::event::EventKind;
use crate::machine::{Extension, ExtensionResult, LeaseState, Response};
use crate::protocol::{Fault, OwnerReply, Request};
use crate::{ConnectionId, Instant};
use std::time::Duration;

/// What [`Lease::extend`] has done.
#[derive(Debug)]
pub struct StartedExtension {
    /// The request to send.
    pub extension: Extension,
    /// Whether the deadline has moved closer, so that the alarm must follow. The caller cannot
    /// compare deadlines itself, because a renewal may move the deadline between its readings.
    pub has_shortened: bool,
}

/// Whether a failed renewal is an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureReport {
    /// The failure becomes [`EventKind::RenewalFailed`].
    Due,
    /// The failure is no event, because the callers' connection renews the lease.
    Muted,
}

impl Lease {
    /// How long the holder relies on the reply to a renewal.
    pub(crate) fn renewal_validity(&self) -> Duration {
        self.read(LeaseState::renewal_validity)
    }

    /// Why the last renewal failed; `None` after one that succeeded.
    pub fn renewal_fault(&self) -> Option<Fault> {
        self.read(|lease| lease.renewal_fault().cloned())
    }

    /// When the lease is to be renewed.
    pub fn renewal_due(&self, now: Instant) -> Instant {
        self.read(|lease| lease.renewal_due(now))
    }

    /// See [`LeaseState::renew`].
    pub fn renew(&self, now: Instant, replaces: bool) -> Option<Extension> {
        self.change(|lease| lease.renew(now, replaces)).0
    }

    pub(crate) fn set_renewal(&self, renews: bool) {
        self.change(|lease| lease.set_renewal(renews));
    }

    /// Renews the lease, but not beyond `latest_end`. The caller has to reschedule the renewal.
    pub(crate) fn renew_until(&self, latest_end: Instant) {
        self.change(|lease| lease.renew_until(latest_end));
    }

    /// See [`LeaseState::latest_end`].
    pub(crate) fn latest_end(&self) -> Option<Instant> {
        self.read(LeaseState::latest_end)
    }

    /// See [`LeaseState::extend`].
    pub fn extend(&self, now: Instant, expiry: Duration) -> Option<StartedExtension> {
        let start = |lease: &mut LeaseState| {
            let before = lease.deadline();
            let extension = lease.extend(now, expiry)?;
            Some(StartedExtension { extension, has_shortened: lease.deadline() < before })
        };
        self.change(start).0
    }

    pub(crate) fn request(&self, extension: &Extension) -> Request {
        Request { keys: self.keys.clone(), command: extension.command(&self.token) }
    }

    /// See [`LeaseState::written`].
    pub fn written(&self, now: Instant, extension: &Extension, connection: Option<ConnectionId>) {
        self.change(|lease| lease.written(now, extension, connection));
    }

    /// See [`LeaseState::abandoned`].
    pub fn abandoned(&self, now: Instant, extension: &Extension) {
        self.change(|lease| lease.abandoned(now, extension));
    }

    /// See [`LeaseState::on_response`]. Also returns the event that the response amounts to.
    pub fn on_response(
        &self,
        now: Instant,
        extension: &Extension,
        mut response: Response,
        mut failure: FailureReport,
    ) -> (ExtensionResult, Option<EventKind>) {
        // The holder's own record may have released the lock, so only its release can tell a loss.
        if let (Some(release), Ok(reply)) = (self.early_release(), &response.reply)
            && OwnerReply::parse(reply) == Ok(OwnerReply::NotOurs)
        {
            let gone = || Fault::unknown("the server no longer has the lock");
            response.reply = Err(release.doubt().unwrap_or_else(gone));
            failure = FailureReport::Muted;
        }
        let fault = response.reply.as_ref().err().filter(|it| !it.is_unsettled_raise()).cloned();
        let ((fault, result), new_loss) = self.change(|lease| {
            let cause = fault.map(|fault| lease.cause_of(fault));
            (cause, lease.on_response(now, extension, response))
        });
        let kind = match (&result, fault) {
            (ExtensionResult::Extended(_), _) => EventKind::Renewed,
            (ExtensionResult::RetryAt(_), Some(fault)) if failure == FailureReport::Due => {
                EventKind::RenewalFailed { fault: fault.for_any_key(), left: self.runs_for(now) }
            }
            _ => {
                let lost = new_loss.map(|reason| EventKind::Lost { reason, fence: self.fence });
                return (result, lost);
            }
        };
        self.notify(&kind);
        (result, Some(kind))
    }

    /// See [`LeaseState::on_delay`]. Returns the event, unless the renewals were failing already.
    pub(crate) fn on_delay(
        &self,
        now: Instant,
        renewal: &Extension,
        fault: Fault,
    ) -> Option<EventKind> {
        if !self.change(|lease| lease.on_delay(renewal, fault.clone())).0 {
            return None;
        }
        let kind = EventKind::RenewalFailed { fault, left: self.runs_for(now) };
        self.notify(&kind);
        Some(kind)
    }

    /// See [`LeaseState::blame_server`].
    pub(crate) fn blame_server(&self) {
        self.change(LeaseState::blame_server);
    }
}
