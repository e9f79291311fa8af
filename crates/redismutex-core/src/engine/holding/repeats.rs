//! Limits the repeated releases in flight. They share the connection of the renewals, where a crowd
//! of cancelled calls would otherwise build the backlog that makes them fail.

use crate::Instant;
use crate::engine::env::Env;
use crate::engine::servers::Servers;
use crate::engine::transport::node::Node;
use crate::machine::PendingRelease;
use std::collections::VecDeque;
use std::sync::Arc;

/// The limit is for each node, so that a silent node of a cluster holds up no other.
const MAX_REPEATS_PER_NODE: usize = 32;

/// Counts a repeated release as in flight, until it is dropped.
pub(super) type RepeatTurn = Arc<()>;

/// A release that is due again, with the id of its job.
pub(super) type Repeat = (u64, Box<PendingRelease>);

/// The releases that are due again, and wait for their turn.
pub(super) struct RepeatQueues<E: Env>(Vec<RepeatQueue<E>>);

struct RepeatQueue<E: Env> {
    /// The node of the locks. In a quorum it is the first, and a majority's replies end a turn.
    node: Arc<Node<E>>,
    due: VecDeque<Repeat>,
    turns: RepeatTurn,
}

impl<E: Env> RepeatQueue<E> {
    fn in_flight(&self) -> usize {
        Arc::strong_count(&self.turns) - 1
    }
}

impl<E: Env> RepeatQueues<E> {
    pub(super) fn new() -> Self {
        Self(Vec::new())
    }

    pub(super) fn push(&mut self, servers: &Servers<E>, repeat: Repeat) {
        let node = servers.node(&repeat.1.keys);
        match self.0.iter_mut().find(|queue| Arc::ptr_eq(&queue.node, &node)) {
            Some(queue) => queue.due.push_back(repeat),
            None => self.0.push(RepeatQueue { node, due: [repeat].into(), turns: Arc::default() }),
        }
    }

    /// Removes the releases that get a turn. Gives up those that have waited well beyond the end of
    /// their lease, or a silent node's queue would outlast it many times.
    pub(super) fn take_next(
        &mut self,
        servers: &Servers<E>,
        now: Instant,
    ) -> Vec<(Repeat, RepeatTurn)> {
        let mut next = Vec::new();
        // At an exit, a release that is held back would leave its lock for a whole lease.
        let is_flushing = servers.inbox().background.is_flushing(now);
        for queue in &mut self.0 {
            let grace = servers.env().limits().retry_window();
            while (is_flushing || queue.in_flight() < MAX_REPEATS_PER_NODE)
                && let Some((id, pending)) = queue.due.pop_front()
            {
                if pending.until + grace < now {
                    servers.inbox().background.released(&pending, true);
                } else {
                    next.push(((id, pending), queue.turns.clone()));
                }
            }
        }
        self.0.retain(|queue| queue.in_flight() > 0);
        next
    }
}
