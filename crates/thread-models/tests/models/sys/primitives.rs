//! loom's primitives, with the interface of the core's `sync`. They check no ranks, since all of
//! loom's threads share the thread-local in which ranks are kept.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

pub(crate) use loom::sync::atomic::AtomicBool;
pub(crate) use loom::sync::{Condvar, Mutex};
pub(crate) use loom::thread::{ThreadId, current as current_thread};

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    MutexGuard(mutex.lock().expect("no thread has panicked"))
}

pub(crate) struct MutexGuard<'a, T>(loom::sync::MutexGuard<'a, T>);

impl<T> MutexGuard<'_, T> {
    /// Never times out, which would hide a lost wake-up.
    pub(crate) fn wait_timeout(self, condition: &Condvar, _: Duration) -> Self {
        Self(condition.wait(self.0).expect("no thread has panicked"))
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}
