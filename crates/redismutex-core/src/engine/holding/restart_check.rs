//! The watchdog's check of a server at which a lease runs, after a connection has closed.

use crate::Instant;
use crate::engine::connection::Lane;
use crate::engine::env::Env;
use crate::engine::failover_state::lease_watch::{LeaseWatch, PendingCheck};
use crate::engine::servers::Servers;
use crate::engine::transport::exchange::Exchange;
use crate::protocol::LockKeys;

/// Reconnects to one server. If that has restarted, the check begins its pause.
pub(super) struct RestartCheck {
    pub(super) began: Instant,
    _pending: PendingCheck,
}

impl RestartCheck {
    /// One check for each server at which a lease runs.
    pub(super) fn begin_all<E: Env>(
        servers: &Servers<E>,
        leases: &LeaseWatch,
        now: Instant,
    ) -> Vec<(Self, Exchange<E>)> {
        let mut checks = Vec::new();
        for route in servers.voters() {
            // A server without failover protection has nothing to check.
            if route.longest_lease().is_none() {
                continue;
            }
            let server_of = |keys: &LockKeys| route.node(keys).env().address();
            for request in leases.longest_running(now, server_of) {
                let check = Self { began: now, _pending: leases.pending_check() };
                let ask =
                    Exchange::new(route, Lane::Background, request, now, Instant::NEVER.into());
                checks.push((check, ask.only_checks()));
            }
        }
        checks
    }
}
