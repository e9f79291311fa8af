//! Stores and wakes wakers.

use super::{Mutex, lock, may_wake};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Wake, Waker};

/// Stores `waker` in `slot`. Returns the waker of another task that was there.
#[must_use = "drop the former waker after unlocking, because it may own a future"]
#[inline]
pub fn replace_waker(slot: &mut Option<Waker>, waker: &Waker) -> Option<Waker> {
    match slot {
        Some(known) if known.will_wake(waker) => None,
        _ => slot.replace(waker.clone()),
    }
}

/// Wakes `waker` and catches panics, because a waker runs code of the user's executor.
pub(crate) fn wake(waker: Waker) {
    may_wake();
    let _ = catch_unwind(AssertUnwindSafe(|| waker.wake()));
}

/// A set of wakers that acts as one, so that several tasks can wait for the same future.
#[derive(Default)]
pub struct Wakers(Mutex<Vec<Waker>>);

impl Wakers {
    /// Adds `waker`, until the next wake-up.
    pub fn add(&self, waker: &Waker) {
        let mut wakers = lock(&self.0);
        if !wakers.iter().any(|known| known.will_wake(waker)) {
            wakers.push(waker.clone());
        }
    }
}

impl Wake for Wakers {
    fn wake(self: Arc<Self>) {
        may_wake();
        let wakers = std::mem::take(&mut *lock(&self.0));
        wakers.into_iter().for_each(wake);
    }
}
