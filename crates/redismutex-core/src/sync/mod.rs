//! The mutex of all our crates, and helpers for wakers.
//!
//! Two rules keep our own mutexes from deadlocking:
//!
//! 1. While holding a mutex, drop nothing that has a `Drop` of ours, wake nobody, and call no
//!    closure of another module. A [`Waker`](std::task::Waker) counts too, because it may be the
//!    last owner of a future. An exception has its reason beside it.
//! 2. A thread locks mutexes in the order of their [`rank`]. The builds of our tests check that.
//!
//! A third rule keeps wake-ups from being lost:
//!
//! 3. A flag that decides on a wake-up lives under the mutex of the work. Code that orders threads
//!    in any other way runs under loom, in `crates/thread-models`.

mod mutex;
#[cfg(all(any(test, feature = "check-lock-order"), debug_assertions))]
mod order;
pub mod rank;
mod wakers;

/// Users' builds check nothing.
#[cfg(not(all(any(test, feature = "check-lock-order"), debug_assertions)))]
mod order {
    use crate::sync::rank::Rank;

    pub(super) struct Held;

    #[inline(always)]
    pub(super) fn hold(_: Rank, _: &'static str) -> Held {
        Held
    }
}

pub use mutex::{Mutex, MutexGuard, lock, try_lock};
pub(crate) use wakers::wake;
pub use wakers::{Wakers, replace_waker};

/// Marks code that may wake a task, or run the user's Rust code. Our tests then check which
/// mutexes its callers hold, even if there is nobody to wake.
#[inline(always)]
pub fn may_wake() {
    order::hold(rank::WAKE_UP, "a wake-up");
}

/// Marks code that may run Python or wait for the GIL, as [`may_wake`] marks a wake-up.
#[inline(always)]
pub fn may_enter_python() {
    order::hold(rank::AROUND_PYTHON, "the GIL");
}
