//! Warnings that a guarantee is weaker because the server lacks or refuses a command.

use crate::net::config::ServerAddress;
use redismutex_core::protocol::Fault;
use redismutex_core::sync::{Mutex, lock};
use std::collections::BTreeSet;

/// Reports each warning once, however often a mutex reconnects.
pub(crate) struct Warnings {
    report: Box<dyn Fn(Fault) + Send + Sync>,
    reported: Mutex<BTreeSet<&'static str>>,
}

impl Warnings {
    pub(crate) fn new(report: impl Fn(Fault) + Send + Sync + 'static) -> Self {
        Self { report: Box::new(report), reported: Mutex::default() }
    }

    pub(crate) fn once(&self, warning: &'static str, address: &ServerAddress) {
        let is_new = lock(&self.reported).insert(warning);
        if is_new {
            (self.report)(Fault::not_sent(warning).at(address));
        }
    }
}
