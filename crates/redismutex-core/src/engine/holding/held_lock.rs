//! A lock that is ours: what every guard holds.

use crate::engine::waiting::mailboxes::MailboxGuard;
use crate::engine::{Background, Claim, Env, Lease};
use crate::{Fence, Instant};
use std::sync::Arc;

/// A lock that is ours. Dropped, it is given back.
pub struct HeldLock<E: Env> {
    /// Dropped before the claim: nothing may renew what is being given back.
    pub(crate) keeper: Renewal<E>,
    pub(crate) claim: Claim<E>,
    /// Keeps the mailbox open: without it, a duplicate of the grant's message would release the
    /// lock.
    _mailbox: Option<MailboxGuard>,
}

impl<E: Env> HeldLock<E> {
    pub(crate) fn new(
        mut claim: Claim<E>,
        mailbox: Option<MailboxGuard>,
        lease: Lease,
        now: Instant,
    ) -> Self {
        claim.granted();
        let lease = Arc::new(lease);
        claim.belongs_to(lease.clone());
        let keeper = Renewal::new(claim.servers().env().clone(), &claim, lease, now);
        Self { keeper, claim, _mailbox: mailbox }
    }

    /// The lease, shared with those that wait for its loss.
    pub fn lease(&self) -> &Arc<Lease> {
        &self.keeper.lease
    }

    /// The claim under it.
    pub fn claim(&self) -> &Claim<E> {
        &self.claim
    }

    /// The fencing token.
    pub fn fence(&self) -> Option<Fence> {
        self.keeper.lease.fence
    }

    /// Gives the lock back from the background, without any I/O here.
    pub fn release_later(self) {
        let Self { keeper, claim, .. } = self;
        drop(keeper);
        claim.give_back_later();
    }
}

/// Keeps a lease alive and watches its deadline, until it is dropped.
pub(crate) struct Renewal<E: Env> {
    pub(crate) lease: Arc<Lease>,
    env: E,
    background: Arc<Background>,
    renewal: u64,
    _watch: E::Watch,
}

impl<E: Env> Renewal<E> {
    fn new(env: E, claim: &Claim<E>, lease: Arc<Lease>, now: Instant) -> Self {
        let background = claim.servers().inbox().background.clone();
        let renewal = background.renew(lease.clone(), lease.renewal_due(now));
        Self { _watch: env.watch(&lease), lease, env, background, renewal }
    }

    /// The lease has another length: it is renewed and watched at other times.
    pub(crate) fn reschedule(&mut self) {
        self._watch = self.env.watch(&self.lease);
        self.background.forget(self.renewal);
        let due = self.lease.renewal_due(self.env.now());
        self.renewal = self.background.renew(self.lease.clone(), due);
    }
}

impl<E: Env> Drop for Renewal<E> {
    fn drop(&mut self) {
        self.lease.end();
        self.background.forget(self.renewal);
    }
}
