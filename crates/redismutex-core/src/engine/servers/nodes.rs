//! Finds the servers and connections behind the routes of a mutex.

use super::Servers;
use crate::ConnectionId;
use crate::engine::connection::Lane;
use crate::engine::env::Env;
use crate::engine::transport::node::Node;
use crate::engine::transport::route::Route;
use crate::protocol::LockKeys;
use crate::protocol::plain::Dialect;
use std::sync::Arc;

impl<E: Env> Servers<E> {
    /// The server of a lock; in a quorum, the first one.
    pub fn node(&self, keys: &LockKeys) -> Arc<Node<E>> {
        self.voters[0].node(keys)
    }

    /// The server, unless this is a cluster or a quorum.
    pub fn only_node(&self) -> Option<&Arc<Node<E>>> {
        match &*self.voters {
            [Route::Server(node)] => Some(node),
            _ => None,
        }
    }

    /// Every server that is known.
    pub fn nodes(&self) -> Vec<Arc<Node<E>>> {
        self.voters.iter().flat_map(Route::nodes).collect()
    }

    /// The servers to scan for a list of all locks. There is one list for each voter. While a
    /// majority is connected, the lists of the others are empty, so that they delay no scan.
    pub fn owners(&self) -> Vec<Vec<Arc<Node<E>>>> {
        let is_open = |voter: &Route<E>| {
            voter.nodes().iter().any(|node| node.current(Lane::Callers).is_some())
        };
        let open: Vec<_> = self.voters.iter().map(is_open).collect();
        let needs_all = open.iter().filter(|it| **it).count() <= open.len() / 2;
        let voters = self.voters.iter().zip(open);
        voters.map(|(it, open)| if open || needs_all { it.owners() } else { Vec::new() }).collect()
    }

    /// The open [`Lane::Callers`] connection with this id.
    pub fn connection(&self, id: ConnectionId) -> Option<Arc<E::Connection>> {
        self.voters.iter().find_map(|route| route.connection(id))
    }

    /// Whether [`Lane::Callers`] is connected to the lock's server and [`Lane::Background`] is not.
    pub(crate) fn has_callers_only(&self, keys: &LockKeys) -> bool {
        let has = |lane| {
            let is_open = |route: &Route<E>| route.node(keys).current(lane).is_some();
            self.voters.iter().all(is_open)
        };
        !has(Lane::Background) && has(Lane::Callers)
    }

    /// Whether scripts may use the keys beside the lock, as far as this client knows.
    pub(crate) fn has_full_scripts(&self, keys: &LockKeys) -> bool {
        self.voters.iter().all(|route| route.node(keys).dialect(&keys.lock) == Dialect::Scripts)
    }

    /// Whether renewals overwrite the length of a lease, so that a late renewal may shorten it.
    pub(crate) fn replaces_leases(&self, keys: &LockKeys) -> bool {
        self.voters.iter().any(|route| route.node(keys).replaces_leases())
    }
}
