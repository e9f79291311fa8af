//! A one-shot channel from a thread to a future.

use redismutex_core::sync::{Mutex, lock, may_wake};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

pub(super) struct Oneshot<T>(Mutex<State<T>>);

enum State<T> {
    Empty(Option<Waker>),
    Ready(T),
    Closed,
}

impl<T> Oneshot<T> {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(State::Empty(None))))
    }

    /// Sends `value`, or returns it if the receiver is gone.
    pub(super) fn put(&self, value: T) -> Option<T> {
        may_wake();
        let mut cell = lock(&self.0);
        if let State::Closed = *cell {
            return Some(value);
        }
        let before = std::mem::replace(&mut *cell, State::Ready(value));
        drop(cell);
        if let State::Empty(Some(waker)) = before {
            waker.wake();
        }
        None
    }

    pub(super) fn poll(&self, cx: &mut Context<'_>) -> Poll<T> {
        match self.replace(State::Empty(Some(cx.waker().clone()))) {
            State::Ready(value) => Poll::Ready(value),
            _ => Poll::Pending,
        }
    }

    /// Closes the receiving side, and returns the value if one was already sent.
    pub(super) fn abandon(&self) -> Option<T> {
        match self.replace(State::Closed) {
            State::Ready(value) => Some(value),
            _ => None,
        }
    }

    /// Unlocks before the caller can drop the former state's waker.
    fn replace(&self, state: State<T>) -> State<T> {
        std::mem::replace(&mut *lock(&self.0), state)
    }
}
