//! The current faults of waiting acquisitions, for diagnostics.

use crate::machine::WaiterId;
use crate::protocol::{Fault, Key};
use crate::sync::{Mutex, lock};
use std::collections::BTreeMap;

/// The waiters of one mutex whose last request failed.
#[derive(Default)]
pub struct WaitFaults(Mutex<BTreeMap<WaiterId, (Key, Fault)>>);

impl WaitFaults {
    /// The fault of a waiter for this lock; `None` if there is no waiter or no fault.
    pub fn of(&self, lock_key: &Key) -> Option<Fault> {
        let waits = lock(&self.0);
        waits.values().find(|(key, _)| key == lock_key).map(|(_, fault)| fault.clone())
    }

    /// The lock and the fault of each waiter that has one.
    pub fn all(&self) -> Vec<(Key, Fault)> {
        lock(&self.0).values().cloned().collect()
    }

    /// Sets or clears the fault of one waiter.
    pub fn replace(&self, id: WaiterId, entry: Option<(Key, Fault)>) {
        let mut waits = lock(&self.0);
        match entry {
            Some(entry) => waits.insert(id, entry),
            None => waits.remove(&id),
        };
    }
}
