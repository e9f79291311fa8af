//! A priority queue of future events.

use crate::time::Nanos;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Items are ordered by time, then by sequence number.
pub(crate) struct EventQueue<T> {
    /// The time, sequence number and index of each item. Small entries keep the heap fast.
    order: BinaryHeap<Reverse<(Nanos, u64, usize)>>,
    items: Vec<Option<T>>,
    free: Vec<usize>,
}

impl<T> Default for EventQueue<T> {
    fn default() -> Self {
        Self { order: BinaryHeap::new(), items: Vec::new(), free: Vec::new() }
    }
}

impl<T> EventQueue<T> {
    pub(crate) fn add(&mut self, when: Nanos, number: u64, item: T) {
        let index = self.free.pop().unwrap_or_else(|| {
            self.items.push(None);
            self.items.len() - 1
        });
        self.items[index] = Some(item);
        self.order.push(Reverse((when, number, index)));
    }

    pub(crate) fn peek(&self) -> Option<(Nanos, u64)> {
        self.order.peek().map(|Reverse((when, number, _))| (*when, *number))
    }

    pub(crate) fn next(&mut self) -> Option<(Nanos, u64, T)> {
        let Reverse((when, number, index)) = self.order.pop()?;
        self.free.push(index);
        Some((when, number, self.items[index].take()?))
    }
}
