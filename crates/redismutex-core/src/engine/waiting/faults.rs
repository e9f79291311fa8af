//! Why waits get no answer, for those that look at them from outside.

use crate::engine::sync::lock;
use crate::engine::{Env, Event, EventKind, Servers};
use crate::protocol::{Fault, Key, LockKeys};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// The waits of one mutex that get no answer at present.
#[derive(Default)]
pub struct WaitFaults(Mutex<BTreeMap<u64, (Key, Fault)>>);

impl WaitFaults {
    /// Why a wait for this lock gets no answer; `None`: the server answers, or nobody waits.
    pub fn of(&self, lock_key: &Key) -> Option<Fault> {
        let waits = lock(&self.0);
        waits.values().find(|(key, _)| key == lock_key).map(|(_, fault)| fault.clone())
    }

    fn replace(&self, id: u64, trouble: Option<(Key, Fault)>) {
        let mut waits = lock(&self.0);
        match trouble {
            Some(trouble) => waits.insert(id, trouble),
            None => waits.remove(&id),
        };
    }
}

/// What one wait tells of its trouble. Dropped, it has none any longer.
pub(crate) struct WaitFault<'a, E: Env> {
    servers: &'a Servers<E>,
    keys: Arc<LockKeys>,
    label: Arc<str>,
    id: u64,
    /// The server answers, as far as is known.
    is_over: bool,
    /// What was told last: the same is not told again.
    told: Option<Fault>,
}

impl<'a, E: Env> WaitFault<'a, E> {
    pub(crate) fn new(servers: &'a Servers<E>, keys: Arc<LockKeys>, label: Arc<str>) -> Self {
        let id = servers.inbox().mailboxes.new_id();
        Self { servers, keys, label, id, is_over: true, told: None }
    }

    /// Why the last request had no answer; `None`: it had one.
    pub(crate) fn note(&mut self, fault: Option<&Fault>) {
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

impl<E: Env> Drop for WaitFault<'_, E> {
    fn drop(&mut self) {
        self.note(None);
    }
}
