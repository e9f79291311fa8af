//! Reports why an acquisition gets no reply.

use crate::engine::{Env, Event, EventKind, Servers};
use crate::machine::WaiterId;
use crate::protocol::{Fault, LockKeys};
use std::sync::Arc;

/// Stores the current fault of one acquisition in `WaitFaults` until dropped, and reports an event
/// whenever the kind of fault changes.
pub(super) struct FaultReporter<'a, E: Env> {
    servers: &'a Servers<E>,
    keys: Arc<LockKeys>,
    label: &'a Arc<str>,
    id: WaiterId,
    is_clear: bool,
    /// Boxed, because every future that acquires contains this reporter.
    last_reported: Option<Box<Fault>>,
}

impl<'a, E: Env> FaultReporter<'a, E> {
    pub(super) fn new(servers: &'a Servers<E>, keys: Arc<LockKeys>, label: &'a Arc<str>) -> Self {
        let id = servers.inbox().mailboxes.new_id();
        Self { servers, keys, label, id, is_clear: true, last_reported: None }
    }

    /// Stores why the acquisition waits, and reports no event.
    pub(super) fn store(&mut self, fault: Option<&Fault>) {
        if fault.is_none() && self.is_clear {
            return;
        }
        self.is_clear = fault.is_none();
        let entry = fault.map(|fault| (self.keys.lock.clone(), fault.clone()));
        self.servers.wait_faults().replace(self.id, entry);
    }

    /// Records the fault of the last request; `None` after a reply.
    pub(super) fn record(&mut self, fault: Option<&Fault>) {
        self.store(fault);
        let key = &self.keys.lock;
        let is_new = |fault: &&Fault| {
            let last_reported = self.last_reported.as_ref();
            last_reported.is_none_or(|last_reported| {
                (last_reported.kind, &last_reported.code) != (fault.kind, &fault.code)
            })
        };
        if let Some(fault) = fault.filter(is_new) {
            self.last_reported = Some(Box::new(fault.clone()));
            let kind = EventKind::WaitFault(fault.clone());
            let event = Event { key: key.clone(), label: self.label.clone(), kind };
            self.servers.env().report(event);
        }
    }
}

impl<E: Env> Drop for FaultReporter<'_, E> {
    fn drop(&mut self) {
        self.record(None);
    }
}
