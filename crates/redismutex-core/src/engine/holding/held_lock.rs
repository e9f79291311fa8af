//! The inner state of every guard.

use crate::engine::env::Env;
use crate::engine::holding::claim::Claim;
use crate::engine::holding::fill::FIRST_FILL_DELAY;
use crate::engine::holding::stand_in;
use crate::engine::lease::Lease;
use crate::engine::lease::background::{Job, JobSchedule};
use crate::engine::lease::hold_mode::HoldMode;
use crate::engine::servers::Servers;
use crate::engine::waiting::mailboxes::MailboxGuard;
use crate::{Fence, Instant};
use std::sync::{Arc, Weak};

/// A held lock, released when dropped unless its [`HoldMode`] says otherwise.
pub struct HeldLock<E: Env> {
    /// Declared first, so that renewals stop before the claim releases the lock.
    pub(crate) renewal: Renewal<E>,
    pub(crate) claim: Claim<E>,
    /// Kept open, because a repeated grant message that finds no mailbox would release the lock.
    /// `None` if the caller has never queued.
    _mailbox: Option<MailboxGuard>,
}

impl<E: Env> HeldLock<E> {
    pub(crate) fn new(
        mut claim: Claim<E>,
        mailbox: Option<MailboxGuard>,
        mut lease: Lease,
        now: Instant,
    ) -> Self {
        claim.granted();
        let votes = claim.votes.take();
        // A grant without a fence was made without scripts, which a fill needs.
        lease.grant_votes = if lease.fence.is_some() { votes } else { None };
        let lease = Arc::new(lease);
        claim.attach_guard(lease.clone());
        let renewal = Renewal::new(claim.servers().clone(), lease, now);
        Self { renewal, claim, _mailbox: mailbox }
    }

    /// The lease of the lock.
    pub fn lease(&self) -> &Arc<Lease> {
        &self.renewal.lease
    }

    /// The claim that releases the lock.
    pub fn claim(&self) -> &Claim<E> {
        &self.claim
    }

    /// The fencing token.
    pub fn fence(&self) -> Option<Fence> {
        self.renewal.lease.fence
    }

    /// Turns renewal on or off. `max_hold` still counts from the acquisition.
    pub fn set_renewal(&mut self, renews: bool) {
        self.renewal.lease.set_renewal(renews);
        self.renewal.reschedule();
    }

    /// Renews a timed lock, but not beyond `latest_end`.
    pub fn renew_until(&mut self, latest_end: Instant) {
        self.renewal.lease.renew_until(latest_end);
        self.renewal.reschedule();
    }

    /// Whether a drop leaves the lock on the server.
    pub fn is_timed(&self) -> bool {
        self.claim.leaks
    }

    /// Changes what this lock does without being asked.
    pub fn set_mode(&mut self, mode: HoldMode) {
        self.claim.leaks = mode != HoldMode::Guard;
        self.lease().set_bare(mode == HoldMode::Bare);
        let Some(votes) = &self.lease().grant_votes else { return };
        votes.set_mode(mode);
        if mode == HoldMode::Bare {
            self.renewal.cancel_fill();
        } else if self.renewal.fill_job.is_none() {
            self.renewal.schedule_fill(self.claim.servers().env().now());
        }
    }

    /// Sends the release as a drop does. The returned reference dangles once the watchdog has seen
    /// the reply, or has given up.
    pub fn release_detached(mut self) -> Weak<()> {
        self.claim.leaks = false;
        self.lease().grant_votes.iter().for_each(|votes| votes.set_mode(HoldMode::Guard));
        self.watch_release()
    }

    /// Returns a reference that dangles once the release of a drop has been answered or given up.
    pub fn watch_release(&mut self) -> Weak<()> {
        self.claim.watch_release()
    }

    /// Leaves the release to the watchdog, without I/O on this thread.
    pub fn release_later(self) {
        let Self { renewal, claim, .. } = self;
        drop(renewal);
        claim.release_later();
    }
}

/// Keeps a lease alive and watches its deadline, until it is dropped.
pub(crate) struct Renewal<E: Env> {
    pub(crate) lease: Arc<Lease>,
    servers: Arc<Servers<E>>,
    /// The id of the watchdog's job, and the timer of the deadline; `None` during the release.
    scheduled: Option<(u64, E::Watch)>,
    /// The id of the watchdog's job that fills missing votes.
    fill_job: Option<u64>,
}

impl<E: Env> Renewal<E> {
    fn new(servers: Arc<Servers<E>>, lease: Arc<Lease>, now: Instant) -> Self {
        let mut renewal = Self { lease, servers, scheduled: None, fill_job: None };
        renewal.schedule_renewal(now);
        renewal.schedule_fill(now);
        renewal
    }

    fn background(&self) -> &JobSchedule {
        &self.servers.inbox().background
    }

    fn schedule_fill(&mut self, now: Instant) {
        if self.lease.grant_votes.as_ref().is_some_and(|votes| !votes.is_complete()) {
            let job = Job::Fill(self.lease.clone(), now);
            self.fill_job = Some(self.background().schedule(job, now + FIRST_FILL_DELAY));
        }
    }

    fn schedule_renewal(&mut self, now: Instant) {
        let job = Job::Renew(self.lease.clone());
        let job_id = self.background().schedule(job, self.lease.renewal_due(now));
        self.scheduled = Some((job_id, self.servers.env().watch(&self.lease)));
    }

    pub(crate) fn cancel(&mut self) {
        self.cancel_renewal();
        self.cancel_fill();
    }

    fn cancel_fill(&mut self) {
        self.fill_job.take().into_iter().for_each(|job_id| self.background().cancel(job_id));
    }

    fn cancel_renewal(&mut self) {
        if let Some((job_id, _watch)) = self.scheduled.take() {
            self.background().cancel(job_id);
        }
    }

    /// Moves the renewal and the timer after the length of the lease has changed.
    pub(crate) fn reschedule(&mut self) {
        if self.scheduled.is_some() {
            self.cancel_renewal();
            self.schedule_renewal(self.servers.env().now());
        }
    }

    /// Releases the lease's stand-in, if it has one.
    pub(crate) fn end_stand_in(&self) {
        stand_in::end(&self.servers, &self.lease);
    }
}

impl<E: Env> Drop for Renewal<E> {
    fn drop(&mut self) {
        self.lease.end();
        self.cancel();
        self.end_stand_in();
    }
}
