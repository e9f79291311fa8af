//! The interface through which the failover checks see the transport.

use crate::Instant;
use crate::engine::connection::{Connection, Lane};
use crate::engine::failover_state::eras::EraTracker;
use crate::engine::shared_reply::SharedReply;
use crate::machine::exchange::Tries;
use crate::protocol::{Fault, Request};
use std::sync::Arc;

/// A request and the server that it is currently sent to.
pub(crate) trait RequestAttempt {
    type Connection: Connection;

    fn request(&self) -> &Request;
    fn lane(&self) -> Lane;
    /// When the request, or a failover check that precedes it, was last written.
    fn sent(&self) -> Instant;
    fn tries(&self) -> &Tries;
    fn count_era_check(&mut self);
    fn now(&self) -> Instant;
    fn address(&self) -> String;
    fn client_name(&self) -> String;
    /// The server's failover state; `None` if failover protection is off.
    fn eras(&self) -> Option<&EraTracker>;
    /// Whether the request's script can read the era record, the key that stores the failover
    /// pause.
    fn can_read_era(&self) -> bool;
    /// Whether the server has refused the full scripts, so that the request has a weaker dialect.
    fn has_fallen_back(&self) -> bool;
    /// Whether the request is sent as a script, and not as plain commands.
    fn uses_scripts(&self) -> bool;
    /// Whether the request is the test lock of `redismutex doctor`, which no pause holds up.
    fn ignores_pauses(&self) -> bool;
    /// Whether the caller works without its lock if the server is unavailable.
    fn is_optional(&self) -> bool;
    /// Whether the request takes a lock in a cluster slot that is being migrated.
    fn takes_in_moving_slot(&self) -> bool;
    /// The server's cluster slots. The first, its home slot, stores the server's failover pause.
    fn ranked_slots(&self) -> impl Iterator<Item = u16>;
    /// Whether the slot map is incomplete and can still be loaded. `ranked_slots` needs all of it.
    fn lacks_slot_map(&self) -> bool;
    /// Sends CLUSTER SLOTS.
    fn load_slot_map(&mut self, connection: &Self::Connection) -> Option<Arc<SharedReply>>;
    /// Sends CLUSTER SLOTS unless the slot map was just loaded.
    fn refresh_slot_map(&mut self, connection: &Self::Connection) -> Option<Arc<SharedReply>>;
    /// Wakes the task that runs proofs and questions.
    fn wake_failover_tasks(&self);
    /// Closes the server's connections, so that the next ones go to the current primary.
    fn leave(&self, why: &str);
    /// Warns that a command was `refused`. `cost` says what does not work without it.
    fn degraded(&self, cost: &str, refused: Fault);

    /// Whether the mutex takes free locks during a failover pause.
    fn grants_at_once(&self) -> bool {
        self.eras().is_some_and(|eras| eras.protection.grants_at_once)
    }

    fn home_slot(&self) -> Option<u16> {
        self.ranked_slots().next()
    }

    fn leave_replica(&self) {
        self.leave("its server is a replica now");
    }

    /// Closes the server's connections if `fault` shows a demotion. Returns `fault`.
    fn leave_if_replica(&self, fault: Fault) -> Fault {
        if fault.is_from_replica() {
            self.leave_replica();
        }
        fault
    }
}
