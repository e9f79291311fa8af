//! Reports why an acquisition gets no reply.

use crate::Instant;
use crate::engine::env::Env;
use crate::engine::event::{Event, EventKind};
use crate::engine::servers::Servers;
use crate::machine::WaiterId;
use crate::protocol::{Fault, LockKeys};
use std::sync::Arc;
use std::time::Duration;

/// A fault that lasts is reported again after this time.
const REMINDER_INTERVAL: Duration = Duration::from_secs(300);

/// Stores the current fault of one acquisition in `WaitFaults` until dropped, and reports an event
/// whenever the kind of fault changes.
pub struct FaultReporter<'a, E: Env> {
    servers: &'a Servers<E>,
    keys: Arc<LockKeys>,
    label: &'a Arc<str>,
    id: WaiterId,
    is_clear: bool,
    /// Boxed, because every future that acquires contains this reporter.
    last_reported: Option<Box<(Fault, Instant)>>,
}

impl<'a, E: Env> FaultReporter<'a, E> {
    /// A reporter for a wait for the lock of `keys`.
    pub fn new(servers: &'a Servers<E>, keys: Arc<LockKeys>, label: &'a Arc<str>) -> Self {
        let id = servers.inbox().mailboxes.new_id();
        Self { servers, keys, label, id, is_clear: true, last_reported: None }
    }

    /// Shows why the acquisition waits, without an event for the log.
    pub(super) fn store(&mut self, fault: Option<&Fault>) {
        if fault.is_none() && self.is_clear {
            return;
        }
        self.is_clear = fault.is_none();
        let entry = fault.map(|fault| (self.keys.lock.clone(), fault.clone()));
        self.servers.wait_faults().replace(self.id, entry);
        self.report(EventKind::WaitTrouble(fault.cloned()));
    }

    /// Records the fault of the last request; `None` after a reply.
    pub fn record(&mut self, fault: Option<&Fault>) {
        self.store(fault);
        let Some(fault) = fault else { return };
        let now = self.servers.env().now();
        if self.last_reported.as_deref().is_none_or(|(last, at)| {
            (last.kind, &last.code) != (fault.kind, &fault.code) || now >= *at + REMINDER_INTERVAL
        }) {
            self.last_reported = Some(Box::new((fault.clone(), now)));
            self.report(EventKind::WaitFault(fault.clone()));
        }
    }

    /// Reports the end of a fault that was reported.
    pub fn answered(&mut self) {
        if self.last_reported.take().is_some() {
            self.report(EventKind::WaitRecovered);
        }
    }

    pub(super) fn report(&self, kind: EventKind) {
        let key = self.keys.lock.clone();
        let label = self.label.clone();
        self.servers.env().report(Event { key, label, kind });
    }
}

impl<E: Env> Drop for FaultReporter<'_, E> {
    fn drop(&mut self) {
        self.record(None);
    }
}
