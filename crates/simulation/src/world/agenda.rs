//! What will happen, in the order of its time.

use crate::time::Nanos;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Things in order. Those at the same time are ordered by their numbers.
pub(crate) struct Agenda<T> {
    /// Small, so that it is sorted fast: the time, the number and the place of each thing.
    order: BinaryHeap<Reverse<(Nanos, u64, usize)>>,
    things: Vec<Option<T>>,
    free: Vec<usize>,
}

impl<T> Default for Agenda<T> {
    fn default() -> Self {
        Self { order: BinaryHeap::new(), things: Vec::new(), free: Vec::new() }
    }
}

impl<T> Agenda<T> {
    pub(crate) fn add(&mut self, when: Nanos, number: u64, thing: T) {
        let place = self.free.pop().unwrap_or_else(|| {
            self.things.push(None);
            self.things.len() - 1
        });
        self.things[place] = Some(thing);
        self.order.push(Reverse((when, number, place)));
    }

    /// The time and number of the first item.
    pub(crate) fn peek(&self) -> Option<(Nanos, u64)> {
        self.order.peek().map(|Reverse((when, number, _))| (*when, *number))
    }

    /// The first thing, with its time and number.
    pub(crate) fn next(&mut self) -> Option<(Nanos, u64, T)> {
        let Reverse((when, number, place)) = self.order.pop()?;
        self.free.push(place);
        Some((when, number, self.things[place].take()?))
    }
}
