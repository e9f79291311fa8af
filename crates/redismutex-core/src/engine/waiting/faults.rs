//! Why waits get no answer, for those that look at them from outside.

use crate::engine::sync::lock;
use crate::machine::WaiterId;
use crate::protocol::{Fault, Key};
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The waits of one mutex that get no answer at present.
#[derive(Default)]
pub struct WaitFaults(Mutex<BTreeMap<WaiterId, (Key, Fault)>>);

impl WaitFaults {
    /// Why a wait for this lock gets no answer; `None`: the server answers, or nobody waits.
    pub fn of(&self, lock_key: &Key) -> Option<Fault> {
        let waits = lock(&self.0);
        waits.values().find(|(key, _)| key == lock_key).map(|(_, fault)| fault.clone())
    }

    pub(crate) fn replace(&self, id: WaiterId, trouble: Option<(Key, Fault)>) {
        let mut waits = lock(&self.0);
        match trouble {
            Some(trouble) => waits.insert(id, trouble),
            None => waits.remove(&id),
        };
    }
}
