//! The seeds of a cluster, and its default node: the one that gets the requests for slots without
//! a known owner.

use super::Cluster;
use crate::engine::connection::Lane;
use crate::engine::env::Env;
use crate::engine::shared_reply::SharedReply;
use crate::engine::transport::node::Node;
use crate::sync::lock;
use std::sync::Arc;

pub(super) struct SeedList<E> {
    /// Never empty.
    seeds: Vec<E>,
    /// The server that has answered last, or the last new owner that a search has found.
    pub(super) default_node: E,
    last_lookup: Option<Arc<SharedReply>>,
}

impl<E: Env> SeedList<E> {
    pub(super) fn new(seeds: Vec<E>) -> Self {
        Self { default_node: seeds[0].clone(), seeds, last_lookup: None }
    }

    pub(super) fn has_several(&self) -> bool {
        self.seeds.len() > 1
    }

    /// Makes the next seed the default node, unless another request has done so: a second step
    /// could lead back to `address`.
    pub(super) fn pass_over(&mut self, address: &str) {
        if self.default_node.address() == address {
            let next = self.position_of_default().map_or(0, |at| (at + 1) % self.seeds.len());
            self.default_node = self.seeds[next].clone();
        }
    }

    fn position_of_default(&self) -> Option<usize> {
        let address = self.default_node.address();
        self.seeds.iter().position(|seed| seed.address() == address)
    }
}

impl<E: Env> Cluster<E> {
    /// All seeds, beginning with the default node if that is one.
    pub(super) fn seeds(&self) -> Vec<E> {
        let list = &lock(&self.state).seeds;
        let mut seeds = list.seeds.clone();
        seeds.rotate_left(list.position_of_default().unwrap_or(0));
        seeds
    }

    /// The default node, unless a new connection to it could follow a name that has moved.
    pub(super) fn trusted_default_node(&self) -> Option<E> {
        let state = lock(&self.state);
        let address = state.seeds.default_node.address();
        let owns_slots = state.slots.is_owner(&address);
        let node = state.nodes.get(&address)?.clone();
        drop(state);
        (owns_slots || node.current(Lane::Callers).is_some()).then(|| node.env().clone())
    }

    pub(super) fn set_default_node(&self, node: &Node<E>) {
        lock(&self.state).seeds.default_node = node.env().clone();
    }

    /// Calls [`Env::look_up_seeds`], or shares a lookup that is under way or has just ended.
    pub(super) fn look_up_seeds(&self) -> Option<Arc<SharedReply>> {
        let now = self.env.now();
        let last = lock(&self.state).seeds.last_lookup.clone();
        if let Some(last) = last
            && (!last.is_there() || now < last.sent + self.env.limits().next_node())
        {
            return Some(last);
        }
        let lookup = SharedReply::new(self.env.look_up_seeds()?, now);
        let former = lock(&self.state).seeds.last_lookup.replace(lookup.clone());
        drop(former);
        Some(lookup)
    }

    /// Takes the result of a lookup.
    pub(super) fn update_seeds(&self) {
        let seeds = self.env.seeds();
        let Some(first) = seeds.first() else { return };
        let list = &mut lock(&self.state).seeds;
        if list.seeds.iter().all(|seed| seed.address() != first.address()) {
            list.default_node = first.clone();
        }
        list.seeds = seeds;
    }
}
