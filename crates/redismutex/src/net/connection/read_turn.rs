//! Decides which of the waiting threads reads a shared connection.
//!
//! Threads that wait on one connection share it: one reads for all, the others are parked and woken
//! when their reply or message is there. A thread that stops waiting while nobody reads wakes the
//! next one, so there is a reader while anybody waits. With one thread there is no hand-over, and
//! no second thread between the caller and the socket.

use crate::sys::thread_waker::ThreadWaker;
use redismutex_core::engine::lock;
use std::sync::{Arc, Mutex};

#[derive(Default)]
struct State {
    is_taken: bool,
    parked: Vec<Arc<ThreadWaker>>,
}

/// The turn to read one connection.
#[derive(Default)]
pub(super) struct ReadTurn(Mutex<State>);

impl ReadTurn {
    /// Takes the turn, or lines up for it.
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

    /// Whether nobody has the turn, and nobody wants it.
    pub(super) fn is_idle(&self) -> bool {
        let state = lock(&self.0);
        !state.is_taken && state.parked.is_empty()
    }

    /// Takes the turn if nobody wants it.
    pub(super) fn take_if_idle(&self) -> bool {
        let mut state = lock(&self.0);
        let is_idle = !state.is_taken && state.parked.is_empty();
        state.is_taken |= is_idle;
        is_idle
    }

    /// Gives the turn back. A thread that lined up meanwhile takes it.
    pub(super) fn give_back(&self) {
        lock(&self.0).is_taken = false;
    }

    /// Stops waiting. Where nobody reads now, the next in line is woken to do it.
    pub(super) fn leave(&self, me: &Arc<ThreadWaker>) {
        lock(&self.0).parked.retain(|waker| !Arc::ptr_eq(waker, me));
        self.wake_next();
    }

    /// Wakes the next in line where nobody reads.
    pub(super) fn wake_next(&self) {
        let mut state = lock(&self.0);
        if !state.is_taken
            && let Some(next) = state.parked.pop()
        {
            drop(state);
            next.unpark();
        }
    }

    /// Wakes everybody: the connection has ended.
    pub(super) fn wake_all(&self) {
        let parked = std::mem::take(&mut lock(&self.0).parked);
        parked.iter().for_each(|waker| waker.unpark());
    }
}
