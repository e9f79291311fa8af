//! A reply that concurrent requests share, so that the command is sent only once.

use crate::Instant;
use crate::engine::reply::Reply;
use crate::protocol::{Fault, Value};
use crate::sync::{Mutex, Wakers, lock, rank};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker, ready};

/// A reply, and when it was read.
pub(crate) type SharedResult = Arc<(Result<Value, Fault>, Instant)>;

enum ReplyState {
    Missing(Reply),
    Arrived(SharedResult),
}

/// The reply to a command that was sent once on behalf of several concurrent requests.
pub(crate) struct SharedReply {
    pub(crate) sent: Instant,
    state: Mutex<ReplyState, { rank::ABOVE_LEAF }>,
    wakers: Arc<Wakers>,
    was_used: AtomicBool,
}

impl SharedReply {
    pub(crate) fn new(reply: Reply, sent: Instant) -> Arc<Self> {
        let state = Mutex::new(ReplyState::Missing(reply));
        let wakers = Arc::default();
        Arc::new(Self { sent, state, wakers, was_used: AtomicBool::new(false) })
    }

    /// Whether the reply has arrived. If so, it may be too old to share with a new caller.
    pub(crate) fn is_there(&self) -> bool {
        match &*lock(&self.state) {
            ReplyState::Missing(reply) => reply.is_there(),
            ReplyState::Arrived(_) => true,
        }
    }

    /// Returns true for the first caller only, which then processes the reply for all.
    pub(crate) fn is_first_use(&self) -> bool {
        !self.was_used.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<SharedResult> {
        let mut state = lock(&self.state);
        let reply = match &mut *state {
            ReplyState::Missing(reply) => reply,
            ReplyState::Arrived(read) => return Poll::Ready(read.clone()),
        };
        self.wakers.add(cx.waker());
        let waker = Waker::from(self.wakers.clone());
        let read = Arc::new(ready!(Pin::new(reply).poll(&mut Context::from_waker(&waker))));
        *state = ReplyState::Arrived(read.clone());
        drop(state);
        waker.wake();
        Poll::Ready(read)
    }
}
