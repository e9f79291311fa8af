//! Giving back and extending: the loops around [`Release`] and the lease.

use super::failover::restore_claim::RestoreClaim;
use super::holding::claim::after_first_poll;
use super::{Dispatch, Env, EventKind, HeldLock, Lane, Lease};
use crate::machine::{
    Extended, Extension, LossReason, Next, Outcome, REPLY_TIMEOUT, Release, Response,
};
use crate::protocol::Fault;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::time::Duration;

/// An extension waits no shorter for its reply, unless the lease ends before.
const SHORTEST_EXTENSION_TIMEOUT: Duration = Duration::from_millis(500);

/// Releases.
///
/// # Cancel safety
/// Dropped at any point, it goes on in the background.
pub async fn release<E: Env>(held: HeldLock<E>) -> Outcome {
    let HeldLock { keeper, mut claim, .. } = held;
    let (servers, lease) = (claim.servers().clone(), keeper.lease.clone());
    let env = servers.env();
    let report = |kind| env.report(lease.event(kind));
    let lost = |reason| EventKind::Lost { reason, fence: lease.fence };
    let (now, deadline) = (env.now(), lease.deadline());
    let is_valid = lease.is_valid(now);
    if let Ok(Some(reason)) = lease.expire(now) {
        report(lost(reason));
    }
    let loss = lease.loss();
    // From here on it is neither renewed nor lost; what that takes is done while the reply is on
    // its way.
    lease.end();
    claim.made_for(is_valid.then(|| RestoreClaim { lease: lease.clone(), releases: true }));
    let mut keeper = Some(keeper);
    let mut release = Release::new(now, deadline, loss);
    let request = claim.pending().request();
    let outcome = loop {
        let asked = claim.ask(request.clone(), release.give_up());
        let answered = after_first_poll(asked, || drop(keeper.take())).await;
        if answered.reply.as_ref().is_err_and(Fault::may_have_run) {
            // Somebody else may have the lock by now: what a server has forgotten is not ours to
            // show.
            claim.made_for(None);
        }
        match release.answered(env.now(), answered.reply) {
            Next::Done(outcome) => break outcome,
            Next::RetryAt(when) => env.sleep_until(when).await,
        }
    };
    match &outcome {
        Outcome::Released => {
            servers.release_channel().announce_release(&lease.keys);
            report(EventKind::Released);
        }
        Outcome::Lost(reason) if is_valid => report(lost(reason.clone())),
        Outcome::Lost(_) => {}
        Outcome::Unknown(fault) | Outcome::Denied(fault) => {
            report(EventKind::NotReleased(fault.clone()));
        }
    }
    claim.is_told();
    match &outcome {
        Outcome::Released | Outcome::Lost(_) => claim.settled(),
        // Dropping the claim hands it to the background.
        Outcome::Unknown(_) | Outcome::Denied(_) => drop(claim),
    }
    outcome
}

/// Forgets the guard: the lease runs out by itself.
pub fn leak<E: Env>(held: HeldLock<E>) {
    let HeldLock { keeper, claim, .. } = held;
    drop(keeper);
    claim.leak();
}

/// How an extension ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExtendOutcome {
    /// The lease has the new length.
    Extended,
    /// The lock is no longer ours.
    Lost,
    /// The server refuses.
    Refused(Fault),
}

/// Gives the lease the length `expiry`, from now on.
///
/// # Cancel safety
/// Dropped at any point, the lease has the old or the new length, and the guard believes in the
/// shorter one.
pub async fn extend<E: Env>(held: &mut HeldLock<E>, expiry: Duration) -> ExtendOutcome {
    let servers = held.claim.servers().clone();
    let env = servers.env();
    let lease = held.lease().clone();
    loop {
        let (now, before) = (env.now(), lease.deadline());
        let Some(extension) = lease.extend(now, expiry) else {
            return ExtendOutcome::Lost;
        };
        held.claim.arm(None, expiry);
        if lease.deadline() < before {
            held.keeper.reschedule();
        }
        let request = lease.request(&extension);
        // Half of what is left: where the connection is silent, there has to be time for another
        // one.
        let patience = lease.remaining(now) / 2;
        let patience = patience.clamp(SHORTEST_EXTENSION_TIMEOUT, REPLY_TIMEOUT);
        let ask = servers.ask(Lane::Callers, request, lease.deadline().min(now + patience));
        let ask = ask.made_for(Some(RestoreClaim { lease: lease.clone(), releases: false }));
        let under_way = UnderWay { env, lease: &lease, extension: Some(extension), ask };
        let (extended, news) = under_way.answered(patience).await;
        if let Some(reason) = news {
            env.report(lease.event(EventKind::Lost { reason, fence: lease.fence }));
        }
        match extended {
            Extended::Lasts(_) => {
                held.keeper.reschedule();
                return ExtendOutcome::Extended;
            }
            Extended::Lost => return ExtendOutcome::Lost,
            Extended::Refused(fault) => return ExtendOutcome::Refused(fault),
            Extended::RetryAt(when) => env.sleep_until(when).await,
        }
    }
}

/// An extension under way. Dropped without a reply, it tells the lease that it may still be
/// executed.
pub(super) struct UnderWay<'a, E: Env> {
    env: &'a E,
    lease: &'a Lease,
    extension: Option<Extension>,
    ask: Dispatch<E>,
}

impl<E: Env> UnderWay<'_, E> {
    async fn answered(mut self, patience: Duration) -> (Extended, Option<LossReason>) {
        let answered: Response = poll_fn(|cx| Pin::new(&mut self.ask).poll(cx)).await;
        if answered.reply.is_err() {
            self.ask.suspect(patience);
        }
        self.note_written();
        match self.extension.take() {
            Some(extension) => self.lease.answered(self.env.now(), &extension, answered),
            None => (Extended::Lost, None),
        }
    }

    fn note_written(&self) {
        if let (Some(extension), Some((when, connection))) = (&self.extension, self.ask.written()) {
            self.lease.written(when, extension, connection);
        }
    }
}

impl<E: Env> Drop for UnderWay<'_, E> {
    fn drop(&mut self) {
        self.note_written();
        if let Some(extension) = &self.extension {
            self.lease.abandoned(self.env.now(), extension);
            self.ask.suspect(Duration::MAX);
        }
    }
}
