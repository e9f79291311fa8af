//! A one-shot channel for a reply, from the connection's reader to the caller.

use crate::Instant;
use crate::protocol::{Fault, Value};
use crate::sync::{Mutex, lock, replace_waker, wake};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

type TimedReply = (Result<Value, Fault>, Instant);

#[derive(Default)]
struct ReplyCell {
    reply: Option<TimedReply>,
    waker: Option<Waker>,
    /// See [`Reply::keep_until_filled`].
    kept: Option<Arc<dyn Send + Sync>>,
}

/// The sending half of a [`Reply`].
pub struct ReplySlot(Arc<Mutex<ReplyCell>>);

/// A future of the reply. If it is dropped, the reply is discarded.
pub struct Reply(Arc<Mutex<ReplyCell>>);

impl Reply {
    /// A pending reply and the slot that completes it.
    pub fn new() -> (ReplySlot, Self) {
        let state = Arc::<Mutex<ReplyCell>>::default();
        (ReplySlot(state.clone()), Self(state))
    }

    /// A reply that is known already.
    pub fn known(reply: Result<Value, Fault>, now: Instant) -> Self {
        Self(Arc::new(Mutex::new(ReplyCell { reply: Some((reply, now)), ..Default::default() })))
    }

    /// Keeps `value` alive until the reply arrives, even if this future is dropped before.
    pub(crate) fn keep_until_filled(&self, value: Arc<dyn Send + Sync>) {
        let mut state = lock(&self.0);
        if state.reply.is_none() {
            state.kept = Some(value);
        }
    }

    /// Whether the reply has arrived.
    pub fn is_there(&self) -> bool {
        lock(&self.0).reply.is_some()
    }
}

impl ReplySlot {
    /// Completes the reply. `read` is when it was read, or when the connection failed.
    pub fn fill(self, reply: Result<Value, Fault>, read: Instant) {
        let filled = ReplyCell { reply: Some((reply, read)), ..Default::default() };
        let before = std::mem::replace(&mut *lock(&self.0), filled);
        before.waker.into_iter().for_each(wake);
    }
}

impl Future for Reply {
    type Output = TimedReply;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<TimedReply> {
        let mut state = lock(&self.0);
        if let Some(reply) = state.reply.take() {
            return Poll::Ready(reply);
        }
        let former = replace_waker(&mut state.waker, cx.waker());
        drop(state);
        drop(former);
        Poll::Pending
    }
}
