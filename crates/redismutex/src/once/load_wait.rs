//! Shows the wait of `once` for a server that loads its data, in the log and in `wait_trouble`.

use super::shown_fault::ShownFault;
use crate::mutex::inner::MutexInner;
use redismutex_core::Instant;
use redismutex_core::engine::{Env as _, Event, EventKind};
use redismutex_core::protocol::{Fault, Key};
use std::time::Duration;

pub(super) struct LoadWait<'a> {
    mutex: &'a MutexInner,
    key: Key,
    began: Instant,
    waited: Duration,
    /// `Some` from the first fault until the server answers.
    fault: Option<ShownFault>,
}

impl<'a> LoadWait<'a> {
    pub(super) fn new(mutex: &'a MutexInner, key: Key) -> Self {
        Self { mutex, key, began: mutex.client.env().now(), waited: Duration::ZERO, fault: None }
    }

    /// How much of the call's `block_time` the load has taken.
    pub(super) fn waited(&self) -> Duration {
        self.waited
    }

    pub(super) fn on_fault(&mut self, fault: Fault) {
        if self.fault.is_none() {
            self.report(EventKind::WaitFault(fault.clone()));
        }
        self.fault = Some(ShownFault::new(&self.mutex.client, self.key.clone(), fault));
    }

    pub(super) fn on_reply(&mut self) {
        if self.fault.take().is_some() {
            self.waited = self.began.until(self.mutex.client.env().now());
            self.report(EventKind::WaitRecovered);
        }
    }

    fn report(&self, kind: EventKind) {
        let label = self.mutex.settings.label.clone();
        self.mutex.client.env().report(Event { key: self.key.clone(), label, kind });
    }
}
