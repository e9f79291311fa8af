//! Spares the callers that can do without their lock the wait for a server that is down.

use super::Servers;
use super::dispatch::DetachedRequest;
use crate::Instant;
use crate::engine::{Env, Lane};
use crate::protocol::{Fault, LockKeys, Request};
use crate::quorum::majority;
use std::sync::Arc;

impl<E: Env> Servers<E> {
    /// The fault of the lock's server, or of a quorum without a majority, if that is known to be
    /// down. The watchdog then probes it, so that no caller waits to learn of its return.
    pub fn known_outage(&self, keys: &Arc<LockKeys>) -> Option<Fault> {
        let now = self.env.now();
        let down = self.voters.iter().filter_map(|voter| voter.last_owner(keys).outage.check(now));
        let mut down: Vec<_> = down.collect();
        if self.voters.len() - down.len() >= majority(self.voters.len()) {
            return None;
        }
        if down.iter().any(|(_, needs_probe)| *needs_probe) {
            let ask = self.ask(Lane::Background, Request::probe(keys.clone()), Instant::NEVER);
            self.detached.push(DetachedRequest { ask, release: None }, now);
        }
        down.pop().map(|(fault, _)| fault)
    }

    /// Begins an outage, unless `fault` is a reply on an open connection, which costs no wait. In a
    /// quorum, each server's next reply ends its own.
    pub(crate) fn note_unavailable(&self, keys: &LockKeys, fault: &Fault) {
        let now = self.env.now();
        for node in self.voters.iter().map(|voter| voter.last_owner(keys)) {
            if fault.code.is_empty() || node.current(Lane::Callers).is_none() {
                node.outage.begin(fault.clone(), now);
            }
        }
    }

    /// Notes that a caller has given up on its request of `asked_at`.
    pub(crate) fn note_unanswered(&self, keys: &LockKeys, asked_at: Instant) {
        let now = self.env.now();
        self.voters
            .iter()
            .for_each(|voter| voter.last_owner(keys).outage.unanswered(asked_at, now));
    }
}
