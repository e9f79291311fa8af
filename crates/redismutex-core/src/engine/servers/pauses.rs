//! What the failover protection of the servers means for a call and for a holder.

use super::Servers;
use crate::engine::connection::Lane;
use crate::engine::env::Env;
use crate::engine::transport::route::Route;
use crate::protocol::LockKeys;
use crate::{ConnectionId, LONGEST, Settings};
use std::time::Duration;

impl<E: Env> Servers<E> {
    /// For how long a call with `settings` does not count a failover pause as block time.
    pub(crate) fn pause_allowance(&self, settings: &Settings) -> Duration {
        let protections = self.voters.iter().filter_map(Route::protection);
        protections.map(|it| it.pause_allowance(settings)).max().unwrap_or_default()
    }

    /// For how long this mutex takes no free lock, because too many of its servers are young.
    pub fn young_wait(&self, keys: &LockKeys) -> Option<Duration> {
        let now = self.env.now();
        let wait =
            |route: &Route<E>| route.node(keys).eras()?.young.wait_of_mutex(keys.mutex_expiry, now);
        let mut waits: Vec<_> = self.voters.iter().map(wait).collect();
        waits.sort();
        // The last server of the first majority.
        waits[waits.len() / 2]
    }

    /// Whether a wait at young servers for `left` more is a
    /// [long one](crate::protocol::Fault::is_long_young_wait).
    pub fn is_long_young_wait(&self, keys: &LockKeys, left: Duration) -> bool {
        let is_long = |route: &&Route<E>| {
            route.node(keys).eras().is_some_and(|eras| eras.young.is_long(left))
        };
        2 * self.voters.iter().filter(is_long).count() >= self.voters.len()
    }

    /// How long a holder may rely on one reply: the shortest failover pause of the servers. After
    /// that, a server that has forgotten the lock may grant it again.
    pub fn reply_validity(&self) -> Duration {
        self.voters.iter().filter_map(Route::longest_lease).min().unwrap_or(LONGEST)
    }

    /// Whether replicas have to acknowledge each lease.
    pub fn needs_acknowledgements(&self) -> bool {
        self.voters.iter().any(|voter| voter.acknowledged_by() > 0)
    }

    /// Whether a grant of `lease` that is pushed over `connection` counts without a request.
    pub(crate) fn trusts_pushes(
        &self,
        keys: &LockKeys,
        lease: Duration,
        connection: ConnectionId,
    ) -> bool {
        let node = self.node(keys);
        let now = self.env.now();
        node.eras().is_none_or(|eras| match node.open_connection(connection) {
            Some(connection) => {
                eras.trusts(Lane::Callers, &*connection, now)
                    && eras.is_declared(&*connection, (keys, lease), now)
            }
            None => {
                !eras.protection.checks_replicas()
                    && eras.address.is_none()
                    && eras.wakefulness.is_none()
                    && eras.protection.declaration_for(keys, lease).is_none()
            }
        })
    }
}
