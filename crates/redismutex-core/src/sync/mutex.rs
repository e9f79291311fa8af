//! The standard library's mutex, with a rank and without poisoning.

use super::order::{self, Held};
use super::rank::{LEAF, Rank};
use std::any::type_name;
use std::ops::{Deref, DerefMut};
use std::sync::{self, Condvar, PoisonError, TryLockError};
use std::time::Duration;

/// A mutex with a [`rank`](super::rank). It ignores poisoning: no data behind these mutexes is left
/// half changed by a panic.
#[derive(Debug, Default)]
pub struct Mutex<T, const RANK: Rank = LEAF>(sync::Mutex<T>);

impl<T, const RANK: Rank> Mutex<T, RANK> {
    /// An unlocked mutex.
    pub const fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    /// The value, without locking.
    pub fn get_mut(&mut self) -> &mut T {
        self.0.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits for `mutex`.
pub fn lock<T, const RANK: Rank>(mutex: &Mutex<T, RANK>) -> MutexGuard<'_, T> {
    // The order is checked first, so that a deadlock is reported instead of entered.
    let held = order::hold(RANK, type_name::<T>());
    MutexGuard { inner: mutex.0.lock().unwrap_or_else(PoisonError::into_inner), held }
}

/// Locks `mutex`, unless it is locked already.
pub fn try_lock<T, const RANK: Rank>(mutex: &Mutex<T, RANK>) -> Option<MutexGuard<'_, T>> {
    let held = order::hold(RANK, type_name::<T>());
    let inner = match mutex.0.try_lock() {
        Ok(inner) => inner,
        Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
        Err(TryLockError::WouldBlock) => return None,
    };
    Some(MutexGuard { inner, held })
}

/// A locked [`Mutex`].
#[must_use = "the mutex is unlocked as soon as this is dropped"]
pub struct MutexGuard<'a, T> {
    inner: sync::MutexGuard<'a, T>,
    held: Held,
}

impl<T> MutexGuard<'_, T> {
    /// Unlocks the mutex until `condition` is notified, for at most `timeout`.
    pub fn wait_timeout(self, condition: &Condvar, timeout: Duration) -> Self {
        let woken = condition.wait_timeout(self.inner, timeout);
        Self { inner: woken.unwrap_or_else(PoisonError::into_inner).0, held: self.held }
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    #[inline(always)]
    fn deref(&self) -> &T {
        &self.inner
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut T {
        &mut self.inner
    }
}
