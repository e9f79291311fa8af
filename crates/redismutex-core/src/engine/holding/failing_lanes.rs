//! Tracks the nodes whose background connection fails while spare renewals succeed on the callers'
//! one, as at `maxclients`. Otherwise each renewal would report a failure and a recovery.

use crate::engine::env::Env;
use crate::engine::servers::Servers;
use crate::engine::transport::node::Node;
use crate::protocol::LockKeys;
use std::sync::Arc;

pub(super) struct FailingLanes<E: Env>(Vec<FailingLane<E>>);

/// The background lane of a node at which the last renewal on that lane has failed.
struct FailingLane<E: Env> {
    /// In a quorum it is the first node, which stands for all.
    node: Arc<Node<E>>,
    /// Whether the last renewal had a spare, and the last spare has succeeded.
    is_covered: bool,
}

impl<E: Env> FailingLanes<E> {
    pub(super) fn new() -> Self {
        Self(Vec::new())
    }

    /// Records a renewal that has failed on the background lane. Returns whether spares cover it.
    pub(super) fn on_failure(&mut self, servers: &Servers<E>, keys: &LockKeys) -> bool {
        if let Some(index) = self.position(servers, keys) {
            return self.0[index].is_covered;
        }
        self.0.push(FailingLane { node: servers.node(keys), is_covered: false });
        false
    }

    /// Records a renewal that has succeeded on the background lane.
    pub(super) fn on_success(&mut self, servers: &Servers<E>, keys: &LockKeys) {
        if let Some(index) = self.position(servers, keys) {
            self.0.swap_remove(index);
        }
    }

    /// Records a spare's outcome. A renewal without a spare counts as not covered.
    pub(super) fn set_covered(&mut self, servers: &Servers<E>, keys: &LockKeys, is_covered: bool) {
        if let Some(index) = self.position(servers, keys) {
            self.0[index].is_covered = is_covered;
        }
    }

    fn position(&self, servers: &Servers<E>, keys: &LockKeys) -> Option<usize> {
        self.0.iter().position(|lane| Arc::ptr_eq(&lane.node, &servers.node(keys)))
    }
}
