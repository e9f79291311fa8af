//! The watchdog's check of a server at which a lease runs, after a connection has closed.

use crate::Instant;
use crate::engine::connection::{Connection as _, Lane};
use crate::engine::env::Env;
use crate::engine::event::EventKind;
use crate::engine::failover_state::lease_watch::{LeaseWatch, PendingCheck};
use crate::engine::servers::Servers;
use crate::engine::transport::exchange::Exchange;
use crate::protocol::LockKeys;
use std::sync::Arc;

/// Reconnects to one server. If that has restarted, the check begins its pause.
pub(super) struct RestartCheck {
    pub(super) began: Instant,
    /// The index of the server's URL, of which only a quorum has several.
    voter: usize,
    /// A lock of this server.
    keys: Arc<LockKeys>,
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
        for (voter, route) in servers.voters().iter().enumerate() {
            // A server without failover protection has nothing to check.
            if route.longest_lease().is_none() {
                continue;
            }
            let server_of = |keys: &LockKeys| route.node(keys).env().address();
            for request in leases.begin_check(now, server_of) {
                let keys = request.keys.clone();
                let check = Self { began: now, voter, keys, _pending: leases.pending_check() };
                let ask =
                    Exchange::new(route, Lane::Background, request, now, Instant::NEVER.into());
                checks.push((check, ask.only_checks()));
            }
        }
        checks
    }

    pub(super) fn succeeded<E: Env>(&self, servers: &Servers<E>) {
        if let Some(leases) = servers.inbox().leases.get() {
            self.warn_of_idle_locks(servers, leases);
        }
    }

    /// Only an extension restores an idle lock, so a rival may get it after the pause.
    fn warn_of_idle_locks<E: Env>(&self, servers: &Servers<E>, leases: &LeaseWatch) {
        let route = &servers.voters()[self.voter];
        let node = route.node(&self.keys);
        let (Some(eras), Some(connection)) = (node.eras(), node.current(Lane::Background)) else {
            return;
        };
        let Some(report) = eras.cache.server_report(Lane::Background, connection.id()) else {
            return;
        };
        let env = node.env();
        let is_here = |keys: &LockKeys| Arc::ptr_eq(&route.node(keys), &node);
        if let [first, others @ ..] = &*leases.take_unprotected(&report, env.now(), is_here) {
            let kind = EventKind::MayBeLost { server: env.address(), others: others.len() };
            first.notify(&kind);
            env.report(first.event(kind));
        }
    }
}
