//! A claim exists before the first request is sent. Dropping it releases the lock and the place in
//! the queue that the acquisition may have.

use crate::Instant;
use crate::engine::failover::restore_claim::RestoreClaim;
use crate::engine::{Dispatch, Env, Lane, Lease, Servers};
use crate::machine::{AFTER_LEASE, Doubt, DroppedGuard, Notified, PendingRelease, Response};
use crate::protocol::{LockKeys, Request};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// Gives everything back when dropped, unless it was disarmed.
pub struct Claim<E: Env> {
    servers: Arc<Servers<E>>,
    pending: PendingRelease,
    /// The longest lease that was asked for.
    longest: Duration,
    /// Whether something was asked that takes the lock or a place in the queue.
    is_armed: bool,
    /// Whether any request was written: else there is nothing to give back.
    was_written: bool,
    /// Whether the last request could reach the queue.
    has_queue: bool,
    /// The request under way. In a box: it is large, and every guard has room for it.
    ask: Option<Box<Dispatch<E>>>,
    /// Who asks, once the lock is ours.
    holder: Option<RestoreClaim>,
    /// The lease of the guard that has it, until it is told how that ended.
    guard: Option<Arc<Lease>>,
}

impl<E: Env> Claim<E> {
    pub(crate) fn new(servers: Arc<Servers<E>>, keys: Arc<LockKeys>, token: Arc<str>) -> Self {
        Self {
            servers,
            pending: PendingRelease::new(keys, token, Instant(0)),
            longest: Duration::ZERO,
            is_armed: false,
            was_written: false,
            has_queue: false,
            ask: None,
            holder: None,
            guard: None,
        }
    }

    /// The servers of the lock.
    pub fn servers(&self) -> &Arc<Servers<E>> {
        &self.servers
    }

    /// The lock.
    pub fn keys(&self) -> &Arc<LockKeys> {
        &self.pending.keys
    }

    /// The owner token.
    pub fn token(&self) -> &Arc<str> {
        &self.pending.token
    }

    /// Whether a request without a reply may still be executed.
    pub(crate) fn doubt(&self) -> Doubt {
        self.pending.doubt
    }

    /// What to give back, from now on.
    pub(crate) fn pending(&self) -> PendingRelease {
        let under_way = self.ask.as_ref().map_or(Doubt::None, |ask| ask.doubt());
        let until = self.servers.env().now() + self.longest + AFTER_LEASE;
        let guard = self.guard.as_ref().filter(|lease| lease.loss().is_none());
        let guard = guard.map(|lease| DroppedGuard {
            label: lease.label.clone(),
            fence: lease.fence,
            deadline: lease.deadline(),
        });
        let doubt = self.pending.doubt.and(under_way);
        PendingRelease { until, doubt, guard, ..self.pending.clone() }
    }

    /// A guard has the lock from now on: how that ends is told.
    pub(crate) fn belongs_to(&mut self, lease: Arc<Lease>) {
        self.pending.told = Notified::NotYet;
        self.guard = Some(lease);
    }

    /// The guard's end has been told.
    pub(crate) fn is_told(&mut self) {
        self.guard = None;
    }

    /// Something is about to be sent that may bring a lease of `expiry`, or this place in the
    /// queue.
    pub(crate) fn arm(&mut self, entry: Option<Arc<[u8]>>, expiry: Duration) {
        self.is_armed = true;
        self.longest = self.longest.max(expiry);
        self.pending.entry = entry.or(self.pending.entry.take());
    }

    /// From now on a holder asks, who may show itself to a server that has forgotten it.
    pub(crate) fn made_for(&mut self, holder: Option<RestoreClaim>) {
        self.holder = holder;
    }

    /// Asks. Dropped in the middle, the claim knows what is under way.
    pub(crate) async fn ask(&mut self, request: Request, until: Instant) -> Response {
        let ask = self.servers.ask(Lane::Callers, request, until).made_for(self.holder.clone());
        let ask = self.ask.insert(Box::new(ask));
        let answered = poll_fn(|cx| Pin::new(&mut **ask).poll(cx)).await;
        self.was_written |= ask.was_written();
        self.has_queue = matches!(&**ask, Dispatch::One(exchange) if exchange.has_queue());
        let doubt = ask.doubt();
        match &answered.reply {
            Err(fault) if fault.may_have_run() => {
                self.pending.doubt = self.pending.doubt.and(doubt);
            }
            // A connection executes in order, so what it was given earlier has been executed.
            Ok(_) if self.pending.doubt.is_cleared_by(&answered) => {
                self.pending.doubt = Doubt::None;
            }
            _ => {}
        }
        self.ask = None;
        answered
    }

    /// The lock is ours. An entry that may still be in the queue is kept for the release, which
    /// would otherwise hand the lock to it.
    pub(crate) fn granted(&mut self) {
        if self.has_queue && self.pending.doubt == Doubt::None {
            self.pending.entry = None;
        }
    }

    /// Nothing is left to give back, unless a request without a reply may still take the lock.
    pub(crate) fn settled(mut self) {
        self.is_armed = false;
        if self.pending.doubt != Doubt::None {
            let now = self.servers.env().now();
            self.servers.inbox().background.give_back(self.pending(), now);
        }
    }

    /// Releases nothing: the lease expires.
    pub(crate) fn leak(mut self) {
        self.is_armed = false;
    }

    /// Whether something has to be released; `true` only once.
    fn take(&mut self) -> bool {
        let was_written =
            self.was_written || self.ask.as_ref().is_some_and(|ask| ask.was_written());
        std::mem::take(&mut self.is_armed) && was_written
    }

    /// Has the background release it, without I/O on this thread.
    pub(crate) fn give_back_later(mut self) {
        if self.take() {
            let now = self.servers.env().now();
            self.servers.inbox().background.give_back(self.pending(), now);
        }
    }
}

impl<E: Env> Drop for Claim<E> {
    fn drop(&mut self) {
        if self.take() {
            self.servers.give_back(self.pending());
        }
    }
}

/// Polls `future` once, calls `then`, and goes on.
pub(crate) async fn after_first_poll<T>(
    future: impl Future<Output = T>,
    mut then: impl FnMut(),
) -> T {
    let mut future = std::pin::pin!(future);
    let first = poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await;
    then();
    match first {
        Poll::Ready(value) => value,
        Poll::Pending => future.await,
    }
}
