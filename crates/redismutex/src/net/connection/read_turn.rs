//! Decides which of the waiting threads reads a shared connection.
//!
//! One thread holds the "turn" and reads for all. The others are parked until their reply or
//! message arrives. When the reader leaves, it wakes a successor.

use crate::sys::thread_waker::ThreadWaker;
use redismutex_core::engine::sync::{Mutex, lock};
use std::sync::Arc;

#[derive(Default)]
struct ReadTurnState {
    is_taken: bool,
    parked: Vec<Arc<ThreadWaker>>,
}

/// The right to read a shared connection, which one blocked thread has at a time.
#[derive(Default)]
pub(super) struct ReadTurn(Mutex<ReadTurnState>);

impl ReadTurn {
    /// Returns whether this thread is now the reader. If not, it is added to `parked`.
    pub(super) fn take(&self, me: &Arc<ThreadWaker>) -> bool {
        let mut state = lock(&self.0);
        if !state.is_taken {
            state.is_taken = true;
            return true;
        }
        if !state.parked.iter().any(|waker| Arc::ptr_eq(waker, me)) {
            state.parked.push(me.clone());
        }
        false
    }

    pub(super) fn is_idle(&self) -> bool {
        let state = lock(&self.0);
        !state.is_taken && state.parked.is_empty()
    }

    pub(super) fn take_if_idle(&self) -> bool {
        let mut state = lock(&self.0);
        let is_idle = !state.is_taken && state.parked.is_empty();
        state.is_taken |= is_idle;
        is_idle
    }

    pub(super) fn release(&self) {
        lock(&self.0).is_taken = false;
    }

    /// Removes this thread from the queue, and wakes a successor if the turn is free.
    pub(super) fn leave(&self, me: &Arc<ThreadWaker>) {
        lock(&self.0).parked.retain(|waker| !Arc::ptr_eq(waker, me));
        self.wake_next();
    }

    pub(super) fn wake_next(&self) {
        let mut state = lock(&self.0);
        if !state.is_taken
            && let Some(next) = state.parked.pop()
        {
            drop(state);
            next.unpark();
        }
    }

    pub(super) fn wake_all(&self) {
        let parked = std::mem::take(&mut lock(&self.0).parked);
        parked.iter().for_each(|waker| waker.unpark());
    }
}
