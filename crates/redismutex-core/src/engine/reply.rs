//! A one-shot channel for a reply, from the connection's reader to the caller.

use crate::Instant;
use crate::engine::sync::{lock, wake};
use crate::protocol::{Fault, Value};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

type Read = (Result<Value, Fault>, Instant);

enum State {
    Missing(Option<Waker>),
    Filled(Read),
    Taken,
}

/// The sending half of a [`Reply`].
pub struct ReplySlot(Arc<Mutex<State>>);

/// A future of the reply. If it is dropped, the reply is discarded.
pub struct Reply(Arc<Mutex<State>>);

impl Reply {
    /// A pending reply and the slot that completes it.
    pub fn new() -> (ReplySlot, Self) {
        let state = Arc::new(Mutex::new(State::Missing(None)));
        (ReplySlot(state.clone()), Self(state))
    }

    /// A reply that is known already.
    pub fn known(reply: Result<Value, Fault>, now: Instant) -> Self {
        Self(Arc::new(Mutex::new(State::Filled((reply, now)))))
    }

    /// Whether the reply has arrived.
    pub fn is_there(&self) -> bool {
        matches!(&*lock(&self.0), State::Filled(_))
    }
}

impl ReplySlot {
    /// Completes the reply. `read`: when it was read, or when the connection failed.
    pub fn fill(self, reply: Result<Value, Fault>, read: Instant) {
        let before = std::mem::replace(&mut *lock(&self.0), State::Filled((reply, read)));
        if let State::Missing(Some(waker)) = before {
            wake(waker);
        }
    }
}

impl Future for Reply {
    type Output = Read;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Read> {
        let mut state = lock(&self.0);
        match &mut *state {
            State::Missing(waker) => {
                match waker {
                    Some(waker) => waker.clone_from(cx.waker()),
                    None => *waker = Some(cx.waker().clone()),
                }
                Poll::Pending
            }
            State::Filled(_) => match std::mem::replace(&mut *state, State::Taken) {
                State::Filled(read) => Poll::Ready(read),
                _ => Poll::Pending,
            },
            State::Taken => Poll::Pending,
        }
    }
}
