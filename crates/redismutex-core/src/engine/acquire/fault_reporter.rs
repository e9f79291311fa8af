//! Reports why an acquisition gets no reply.

use crate::engine::{Env, Event, EventKind, Servers};
use crate::machine::WaiterId;
use crate::protocol::{Fault, LockKeys};
use std::sync::Arc;

/// What one wait tells of its trouble. Dropped, it has none any longer.
pub(super) struct FaultReporter<'a, E: Env> {
    servers: &'a Servers<E>,
    keys: Arc<LockKeys>,
    label: Arc<str>,
    id: WaiterId,
    /// The server answers, as far as is known.
    is_over: bool,
    /// What was told last: the same is not told again.
    told: Option<Fault>,
}

impl<'a, E: Env> FaultReporter<'a, E> {
    pub(super) fn new(servers: &'a Servers<E>, keys: Arc<LockKeys>, label: Arc<str>) -> Self {
        let id = servers.inbox().mailboxes.new_id();
        Self { servers, keys, label, id, is_over: true, told: None }
    }

    /// Why the last request had no answer; `None`: it had one.
    pub(super) fn note(&mut self, fault: Option<&Fault>) {
        if fault.is_none() && self.is_over {
            return;
        }
        self.is_over = fault.is_none();
        let key = &self.keys.lock;
        let trouble = fault.map(|fault| (key.clone(), fault.clone()));
        self.servers.troubles().replace(self.id, trouble);
        let is_new = |fault: &&Fault| {
            let told = self.told.as_ref();
            told.is_none_or(|told| (told.kind, &told.code) != (fault.kind, &fault.code))
        };
        if let Some(fault) = fault.filter(is_new) {
            self.told = Some(fault.clone());
            let what = EventKind::WaitTroubled(fault.clone());
            let event = Event { key: key.clone(), label: self.label.clone(), what };
            self.servers.env().report(event);
        }
    }
}

impl<E: Env> Drop for FaultReporter<'_, E> {
    fn drop(&mut self) {
        self.note(None);
    }
}
