//! Shows the wait of `once` for a server that loads its data, in the log and in `wait_trouble`.

use crate::mutex::inner::MutexInner;
use redismutex_core::Instant;
use redismutex_core::engine::{Env as _, Event, EventKind};
use redismutex_core::machine::WaiterId;
use redismutex_core::protocol::{Fault, Key};
use std::time::Duration;

pub(super) struct LoadWait<'a> {
    mutex: &'a MutexInner,
    key: Key,
    began: Instant,
    waited: Duration,
    /// The entry for `wait_trouble`, from the first fault until the server answers.
    entry: Option<WaiterId>,
}

impl<'a> LoadWait<'a> {
    pub(super) fn new(mutex: &'a MutexInner, key: Key) -> Self {
        Self { mutex, key, began: mutex.client.env().now(), waited: Duration::ZERO, entry: None }
    }

    /// How much of the call's `block_time` the load has taken.
    pub(super) fn waited(&self) -> Duration {
        self.waited
    }

    pub(super) fn on_fault(&mut self, fault: Fault) {
        if self.entry.is_none() {
            self.report(EventKind::WaitFault(fault.clone()));
        }
        let servers = &self.mutex.client.servers;
        let id = *self.entry.get_or_insert_with(|| servers.inbox().mailboxes.new_id());
        servers.wait_faults().replace(id, Some((self.key.clone(), fault)));
    }

    pub(super) fn on_reply(&mut self) {
        if self.entry.is_some() {
            self.waited = self.began.until(self.mutex.client.env().now());
            self.remove_entry();
            self.report(EventKind::WaitRecovered);
        }
    }

    fn remove_entry(&mut self) {
        let client = &self.mutex.client;
        if let Some(id) = self.entry.take()
            && client.env().is_of_this_process()
        {
            client.servers.wait_faults().replace(id, None);
        }
    }

    fn report(&self, kind: EventKind) {
        let label = self.mutex.settings.label.clone();
        self.mutex.client.env().report(Event { key: self.key.clone(), label, kind });
    }
}

impl Drop for LoadWait<'_> {
    fn drop(&mut self) {
        self.remove_entry();
    }
}
