//! A value that one thread gives and a future takes.

use redismutex_core::engine::lock;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

/// What a value is put into by one thread and taken out of by a future.
pub(super) struct Cell<T>(Mutex<Contents<T>>);

enum Contents<T> {
    Missing(Option<Waker>),
    There(T),
    /// Nobody will take it out.
    Abandoned,
}

impl<T> Cell<T> {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(Contents::Missing(None))))
    }

    /// Gives the value back where nobody will take it out.
    pub(super) fn put(&self, value: T) -> Option<T> {
        let mut cell = lock(&self.0);
        if let Contents::Abandoned = *cell {
            return Some(value);
        }
        let before = std::mem::replace(&mut *cell, Contents::There(value));
        drop(cell);
        if let Contents::Missing(Some(waker)) = before {
            waker.wake();
        }
        None
    }

    pub(super) fn poll(&self, cx: &mut Context<'_>) -> Poll<T> {
        let mut cell = lock(&self.0);
        match std::mem::replace(&mut *cell, Contents::Missing(Some(cx.waker().clone()))) {
            Contents::There(value) => Poll::Ready(value),
            _ => Poll::Pending,
        }
    }

    /// Nobody will take the value out. Gives it where it is there already.
    pub(super) fn abandon(&self) -> Option<T> {
        match std::mem::replace(&mut *lock(&self.0), Contents::Abandoned) {
            Contents::There(value) => Some(value),
            _ => None,
        }
    }
}
