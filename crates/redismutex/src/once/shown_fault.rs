//! The fault that `wait_trouble` shows while `once` waits for its server.

use crate::runtime::client::Client;
use redismutex_core::machine::WaiterId;
use redismutex_core::protocol::{Fault, Key};
use std::sync::Arc;

/// An entry of the client's `WaitFaults`, which is removed on drop.
pub(super) struct ShownFault {
    client: Arc<Client>,
    id: WaiterId,
}

impl ShownFault {
    pub(super) fn new(client: &Arc<Client>, key: Key, fault: Fault) -> Self {
        let id = client.servers.inbox().mailboxes.new_id();
        client.servers.wait_faults().replace(id, Some((key, fault)));
        Self { client: client.clone(), id }
    }
}

impl Drop for ShownFault {
    fn drop(&mut self) {
        // After a fork, a thread of the parent may have left the mutex of `WaitFaults` locked.
        if self.client.env().is_of_this_process() {
            self.client.servers.wait_faults().replace(self.id, None);
        }
    }
}
