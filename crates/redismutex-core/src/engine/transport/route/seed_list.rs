//! The seeds of a cluster, and the server that is asked about a slot without a known owner.

use crate::engine::env::Env;

pub(super) struct SeedList<E> {
    /// Never empty.
    seeds: Vec<E>,
    /// The server that has answered last, or the last new owner that a search has found.
    pub(super) contact: E,
}

impl<E: Env> SeedList<E> {
    pub(super) fn new(seeds: Vec<E>) -> Self {
        Self { contact: seeds[0].clone(), seeds }
    }

    pub(super) fn has_several(&self) -> bool {
        self.seeds.len() > 1
    }

    /// All seeds, beginning with the contact if that is one.
    pub(super) fn in_order(&self) -> Vec<E> {
        let mut seeds = self.seeds.clone();
        seeds.rotate_left(self.position_of_contact().unwrap_or(0));
        seeds
    }

    /// Makes the next seed the contact, unless another request has done so: a second step could
    /// lead back to `address`.
    pub(super) fn pass_over(&mut self, address: &str) {
        if self.contact.address() == address {
            let next = self.position_of_contact().map_or(0, |at| (at + 1) % self.seeds.len());
            self.contact = self.seeds[next].clone();
        }
    }

    pub(super) fn replace(&mut self, seeds: Vec<E>) {
        let Some(first) = seeds.first() else { return };
        if self.seeds.iter().all(|seed| seed.address() != first.address()) {
            self.contact = first.clone();
        }
        self.seeds = seeds;
    }

    fn position_of_contact(&self) -> Option<usize> {
        let contact = self.contact.address();
        self.seeds.iter().position(|seed| seed.address() == contact)
    }
}
