//! Shares the [`Outage`] of one server among its callers.

use crate::outage::Outage;
use crate::sync::{Mutex, lock};
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Default)]
pub(crate) struct OutageWatch {
    /// Whether `outage` is other than [`Outage::None`]. Each reply reads this without a lock.
    is_in_doubt: AtomicBool,
    outage: Mutex<Outage>,
}

impl OutageWatch {
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.is_in_doubt.load(Ordering::Relaxed)
    }

    /// `change` runs under the mutex, so that `is_in_doubt` follows each change. It must only call
    /// a method of [`Outage`], which has no effects.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Outage) -> T) -> T {
        let mut outage = lock(&self.outage);
        let result = change(&mut outage);
        self.is_in_doubt.store(!matches!(*outage, Outage::None), Ordering::Relaxed);
        result
    }

    /// The server has served a request, or has refused the client's settings.
    pub(crate) fn end(&self) {
        if self.is_in_doubt() {
            self.change(|outage| *outage = Outage::None);
        }
    }
}
