//! Applies the rules of [`crate::outage`] to the servers of a lock.

use super::Servers;
use super::dispatch::DetachedRequest;
use crate::Instant;
use crate::engine::connection::Lane;
use crate::engine::env::Env;
use crate::engine::transport::node::Node;
use crate::protocol::{Fault, LockKeys, Request};
use crate::quorum::majority;
use std::sync::Arc;

impl<E: Env> Servers<E> {
    /// The server of a lock, or one for each voter.
    fn servers_of(&self, keys: &LockKeys) -> impl Iterator<Item = Arc<Node<E>>> {
        self.voters.iter().map(move |voter| voter.node(keys))
    }

    /// Whether an outage of the server of one lock is also one of the other's.
    pub fn is_same_server(&self, one: &LockKeys, other: &LockKeys) -> bool {
        self.servers_of(one)
            .zip(self.servers_of(other))
            .all(|(one, other)| Arc::ptr_eq(&one, &other))
    }

    /// The fault of the lock's server, or of a quorum without a majority, if a call is to skip it.
    /// The watchdog then probes it, so that no caller waits to learn of its return.
    pub fn known_outage(&self, keys: &Arc<LockKeys>) -> Option<Fault> {
        self.known_failure(keys).filter(|fault| !fault.is_wrong_setting())
    }

    /// As [`Self::known_outage`], but a refused login or setting counts too, as for `"compute"`.
    pub(crate) fn known_failure(&self, keys: &Arc<LockKeys>) -> Option<Fault> {
        let check = |node: Arc<Node<E>>| {
            let link = node.link();
            node.outage.change(|outage| outage.check(link, self.env.now()))
        };
        let in_doubt = self.servers_of(keys).filter(|node| node.outage.is_in_doubt());
        let mut down: Vec<_> = in_doubt.filter_map(check).collect();
        if down.iter().any(|skip| skip.needs_probe) {
            let ask = self.ask(Lane::Background, Request::probe(keys.clone()), Instant::NEVER);
            self.detached.push(DetachedRequest { ask, release: None }, self.env.now());
        }
        if self.voters.len() - down.len() >= majority(self.voters.len()) {
            return None;
        }
        down.pop().map(|skip| skip.fault)
    }

    /// Takes the `fault` of a request of `asked_at`. It begins an outage, unless it is a reply on
    /// an open connection, which costs no wait.
    pub(crate) fn note_unavailable(&self, keys: &LockKeys, fault: &Fault, asked_at: Instant) {
        for node in self.servers_of(keys) {
            let link = node.link();
            let now = self.env.now();
            if self.is_quorum() {
                node.outage.change(|it| it.on_quorum_failed(fault.clone(), asked_at, link, now));
            } else if fault.code.is_empty() || node.current(Lane::Callers).is_none() {
                node.outage.change(|it| it.on_failed(fault.clone(), link, now));
            }
        }
    }

    /// Notes that a caller has given up on its request of `asked_at`.
    pub(crate) fn note_unanswered(&self, keys: &LockKeys, asked_at: Instant) {
        for node in self.servers_of(keys) {
            // A call that had to connect has asked the server only since its host accepted.
            let asked_at = node.handshake_began().map_or(asked_at, |began| began.max(asked_at));
            let link = node.link();
            node.outage.change(|outage| outage.on_cancelled(asked_at, link, self.env.now()));
        }
    }
}
