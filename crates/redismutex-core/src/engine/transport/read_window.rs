//! Bounds the stored results that a node's callers read at once. A server closes a subscriber's
//! connection at 32 MiB of unread replies, and a process subscribes when it first waits.
//!
//! A result's size is unknown until it is read. So only a few reads accept any result. The others
//! accept a small one, and ask again in their turn if the result is large.

use crate::engine::sync::{Mutex, MutexGuard, lock, replace_waker, wake};
use crate::protocol::flight::{MAX_RESULT_BYTES, SMALL_RESULT_BYTES};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// The bytes that the reads of each size may have in flight. Twice this is below the 8 MiB that a
/// server allows for a minute.
const WINDOW_BYTES: usize = 4 * 1024 * 1024;

/// The results that a read accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadSize {
    Any,
    Small,
}

/// The reads in flight at one node.
pub(super) struct ReadWindow {
    any: Arc<Mutex<Line>>,
    small: Arc<Mutex<Line>>,
}

/// The reads of one size. They get their turns in the order of their tickets.
struct Line {
    free_turns: usize,
    last_ticket: u64,
    waiting: BTreeMap<u64, Option<Waker>>,
}

/// A read's place in its line, and then its turn. A drop gives up either.
pub(super) struct ReadTurn {
    pub(super) size: ReadSize,
    line: Arc<Mutex<Line>>,
    ticket: u64,
}

impl Default for ReadWindow {
    fn default() -> Self {
        let line = |result_bytes| {
            let free_turns = WINDOW_BYTES / result_bytes;
            Arc::new(Mutex::new(Line { free_turns, last_ticket: 0, waiting: BTreeMap::new() }))
        };
        Self { any: line(MAX_RESULT_BYTES), small: line(SMALL_RESULT_BYTES) }
    }
}

impl ReadWindow {
    /// The turn of a read that knows nothing of its result.
    pub(super) fn first_turn(&self) -> ReadTurn {
        let has_room = lock(&self.any).free_turns > 0;
        self.turn(if has_room { ReadSize::Any } else { ReadSize::Small })
    }

    pub(super) fn turn(&self, size: ReadSize) -> ReadTurn {
        let shared = match size {
            ReadSize::Any => &self.any,
            ReadSize::Small => &self.small,
        };
        let mut line = lock(shared);
        line.last_ticket += 1;
        let ticket = line.last_ticket;
        match line.free_turns.checked_sub(1) {
            Some(left) => line.free_turns = left,
            None => drop(line.waiting.insert(ticket, None)),
        }
        debug_assert!(line.free_turns == 0 || line.waiting.is_empty());
        ReadTurn { size, line: shared.clone(), ticket }
    }
}

impl ReadTurn {
    pub(super) fn has_come(&self) -> bool {
        !lock(&self.line).waiting.contains_key(&self.ticket)
    }

    pub(super) fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        let mut line = lock(&self.line);
        let Some(waker) = line.waiting.get_mut(&self.ticket) else { return Poll::Ready(()) };
        let former = replace_waker(waker, cx.waker());
        drop(line);
        drop(former);
        Poll::Pending
    }
}

impl Drop for ReadTurn {
    fn drop(&mut self) {
        let mut line = lock(&self.line);
        match line.waiting.remove(&self.ticket) {
            Some(own_waker) => {
                drop(line);
                drop(own_waker);
            }
            None => pass_on(line),
        }
    }
}

fn pass_on(mut line: MutexGuard<'_, Line>) {
    let next = line.waiting.pop_first();
    if next.is_none() {
        line.free_turns += 1;
    }
    drop(line);
    if let Some((_, Some(waker))) = next {
        wake(waker);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_read_gives_up_its_turn_or_its_place() {
        let window = ReadWindow::default();
        let mut reading: Vec<_> = (0..4).map(|_| window.first_turn()).collect();
        assert!(reading.iter().all(|it| it.size == ReadSize::Any && it.has_come()));
        assert_eq!(window.first_turn().size, ReadSize::Small);
        let [cancelled, first, second] = [(); 3].map(|()| window.turn(ReadSize::Any));
        drop(cancelled);
        assert!(!first.has_come());
        reading.pop();
        assert!(first.has_come() && !second.has_come());
        drop((reading, first, second));
        assert_eq!(lock(&window.any).free_turns, 4);
    }
}
