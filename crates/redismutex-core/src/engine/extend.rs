//! Drives the extension of a held lock.

use crate::engine::connection::Lane;
use crate::engine::env::Env;
use crate::engine::event::EventKind;
use crate::engine::holding::held_lock::HeldLock;
use crate::engine::lease::restorable::RestorableLease;
use crate::engine::lease::{FailureReport, Lease};
use crate::engine::servers::Servers;
use crate::engine::servers::dispatch::Dispatch;
use crate::machine::{Extension, ExtensionResult, Response};
use crate::protocol::Fault;
use crate::{DEFAULT_REPLY_TIMEOUT, Instant};
use std::sync::Arc;
use std::time::Duration;

/// The shortest timeout of an extension, unless the lease ends sooner.
const SHORTEST_EXTENSION_TIMEOUT: Duration = Duration::from_millis(500);

/// How an extension ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExtendOutcome {
    /// The lease has the new length.
    Extended,
    /// The lock is lost.
    Lost,
    /// The server refused the extension.
    Refused(Fault),
}

/// Sets the lease to `expiry` from now.
///
/// # Cancel safety
/// If the future is dropped, the server has the old or the new TTL, and the guard uses the shorter.
pub async fn extend<E: Env>(held: &mut HeldLock<E>, expiry: Duration) -> ExtendOutcome {
    let servers = held.claim.servers().clone();
    let env = servers.env();
    let lease = held.lease().clone();
    // Renewals may go on while each extension fails, so the lease's end would never stop the loop.
    let retries_until = lease.deadline();
    loop {
        let now = env.now();
        let Some(started) = lease.extend(now, expiry) else {
            return ExtendOutcome::Lost;
        };
        held.claim.arm(None, expiry);
        if started.has_shortened {
            held.renewal.reschedule();
        }
        match send_extension(&servers, &lease, started.extension, now, retries_until).await {
            ExtensionResult::Extended(_) => {
                held.renewal.reschedule();
                return ExtendOutcome::Extended;
            }
            ExtensionResult::Lost => return ExtendOutcome::Lost,
            ExtensionResult::Refused(fault) => return ExtendOutcome::Refused(fault),
            ExtensionResult::RetryAt(when) => env.sleep_until(when).await,
        }
    }
}

/// Sends an extension or a renewal that was started at `now`, and reports a loss that it reveals.
/// If it was started after `retries_until`, any fault counts as a refusal.
pub(super) async fn send_extension<E: Env>(
    servers: &Servers<E>,
    lease: &Arc<Lease>,
    extension: Extension,
    now: Instant,
    retries_until: Instant,
) -> ExtensionResult {
    let env = servers.env();
    let request = lease.request(&extension).with_fence(servers.carried_fence(lease.fence));
    // Wait for half of the time until the deadline, which leaves time to reconnect.
    let timeout = lease.valid_for(now) / 2;
    let timeout = timeout.clamp(SHORTEST_EXTENSION_TIMEOUT, DEFAULT_REPLY_TIMEOUT);
    let ask = servers.ask(Lane::Callers, request, lease.deadline().min(now + timeout));
    let ask = ask.made_for(Some(RestorableLease { lease: lease.clone(), releases: false }));
    let mut in_flight =
        ExtensionInFlight { env, lease, extension: Some(extension), ask, may_shorten: true };
    let response = (&mut in_flight.ask).await;
    if response.reply.is_err() {
        in_flight.ask.suspect(timeout);
    }
    let last_fault = if now > retries_until { response.reply.clone().err() } else { None };
    match (in_flight.finish(response), last_fault) {
        (ExtensionResult::RetryAt(_), Some(fault)) if !fault.is_unsettled_raise() => {
            ExtensionResult::Refused(fault)
        }
        (result, _) => result,
    }
}

/// An extension in flight. If dropped without a reply, it is recorded as possibly executed.
pub(super) struct ExtensionInFlight<'a, E: Env> {
    pub(super) env: &'a E,
    pub(super) lease: &'a Lease,
    pub(super) extension: Option<Extension>,
    pub(super) ask: Dispatch<E>,
    /// Whether the request, if it arrives late, can shorten a later lease.
    pub(super) may_shorten: bool,
}

impl<E: Env> ExtensionInFlight<'_, E> {
    /// Passes the response to the lease, and reports a loss that it reveals.
    pub(super) fn finish(mut self, response: Response) -> ExtensionResult {
        let Some(extension) = self.extension.take() else { return ExtensionResult::Lost };
        self.record_write(&extension);
        let (extended, kind) =
            self.lease.on_response(self.env.now(), &extension, response, FailureReport::Due);
        if let Some(lost @ EventKind::Lost { .. }) = kind {
            self.env.report(self.lease.event(lost));
        }
        extended
    }

    fn record_write(&self, extension: &Extension) {
        if self.may_shorten {
            self.ask.record_write(self.lease, extension);
        }
    }
}

impl<E: Env> Drop for ExtensionInFlight<'_, E> {
    fn drop(&mut self) {
        if let Some(extension) = &self.extension {
            self.record_write(extension);
            self.lease.abandoned(self.env.now(), extension);
            self.ask.suspect(Duration::MAX);
        }
    }
}
