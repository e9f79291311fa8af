//! A lock that is ours: what every guard holds.

use super::mailboxes::Registered;
use super::{Background, Claim, Env, Lease};
use crate::{Fence, Instant};
use std::sync::Arc;

/// A lock that is ours. Dropped, it is given back.
pub struct Held<E: Env> {
    /// Dropped before the claim: nothing may renew what is being given back.
    pub(super) keeper: Keeper<E>,
    pub(super) claim: Claim<E>,
    /// Keeps the mailbox open: without it, a duplicate of the grant's message would release the
    /// lock.
    _mailbox: Option<Registered>,
}

impl<E: Env> Held<E> {
    pub(super) fn new(
        mut claim: Claim<E>,
        mailbox: Option<Registered>,
        lease: Lease,
        now: Instant,
    ) -> Self {
        claim.granted();
        let lease = Arc::new(lease);
        claim.belongs_to(lease.clone());
        let keeper = Keeper::new(claim.servers().env().clone(), &claim, lease, now);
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
pub(super) struct Keeper<E: Env> {
    pub(super) lease: Arc<Lease>,
    env: E,
    background: Arc<Background>,
    renewal: u64,
    _watch: E::Watch,
}

impl<E: Env> Keeper<E> {
    fn new(env: E, claim: &Claim<E>, lease: Arc<Lease>, now: Instant) -> Self {
        let background = claim.servers().inbox().background.clone();
        let renewal = background.renew(lease.clone(), lease.renewal_due(now));
        Self { _watch: env.watch(&lease), lease, env, background, renewal }
    }

    /// The lease has another length: it is renewed and watched at other times.
    pub(super) fn reschedule(&mut self) {
        self._watch = self.env.watch(&self.lease);
        self.background.forget(self.renewal);
        let due = self.lease.renewal_due(self.env.now());
        self.renewal = self.background.renew(self.lease.clone(), due);
    }
}

impl<E: Env> Drop for Keeper<E> {
    fn drop(&mut self) {
        self.lease.end();
        self.background.forget(self.renewal);
    }
}
