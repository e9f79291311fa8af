//! Bounds the stored results that a node's callers read at once. A server closes a subscriber's
//! connection at 32 MiB of unread replies, and a process subscribes when it first waits.
//!
//! A result's size is unknown until it is read. So a read reserves the largest size only if that is
//! free. Otherwise it reserves a small one, and asks again in its turn if the result is longer.

use crate::protocol::flight::{MAX_RESULT_BYTES, SMALL_RESULT_BYTES};
use crate::sync::{Mutex, lock, replace_waker, wake};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// The bytes that the reads of each line may have in flight. Twice this is the 8 MiB that a server
/// allows for a minute.
const WINDOW_BYTES: usize = 4 * 1024 * 1024;

/// The reads in flight at one node. Small reads have their own line, so no large one delays them.
#[derive(Default)]
pub(super) struct ReadWindow {
    large: Arc<Mutex<Line>>,
    small: Arc<Mutex<Line>>,
}

/// Reads that get their turns in the order of their tickets.
#[derive(Default)]
struct Line {
    reserved_bytes: usize,
    last_ticket: u64,
    waiting: BTreeMap<u64, WaitingRead>,
}

struct WaitingRead {
    bytes: usize,
    waker: Option<Waker>,
}

/// A read's place in its line, and then its turn. A drop gives up either.
pub(super) struct ReadTurn {
    bytes: usize,
    line: Arc<Mutex<Line>>,
    ticket: u64,
}

impl ReadWindow {
    /// The turn of a read that knows nothing of its result.
    pub(super) fn first_turn(&self) -> ReadTurn {
        let has_room = lock(&self.large).admits_at_once(MAX_RESULT_BYTES);
        match has_room {
            true => ReadTurn::join(&self.large, MAX_RESULT_BYTES),
            false => ReadTurn::join(&self.small, SMALL_RESULT_BYTES),
        }
    }

    /// The successor of a `turn` that was too small for a result of `length` bytes.
    pub(super) fn next_turn(&self, turn: &ReadTurn, length: usize) -> ReadTurn {
        // Doubling ends the tries for a result that grows between all of them.
        let has_grown = turn.bytes > SMALL_RESULT_BYTES;
        let bytes = if has_grown { length.max(2 * turn.bytes) } else { length };
        ReadTurn::join(&self.large, bytes.min(MAX_RESULT_BYTES))
    }
}

impl Line {
    fn admits_at_once(&self, bytes: usize) -> bool {
        self.waiting.is_empty() && self.reserved_bytes + bytes <= WINDOW_BYTES
    }

    /// Gives their turns to the first reads that fit, and returns their wakers.
    fn admit_waiting(&mut self) -> Vec<Waker> {
        let mut wakers = Vec::new();
        while let Some(first) = self.waiting.first_entry()
            && self.reserved_bytes + first.get().bytes <= WINDOW_BYTES
        {
            let read = first.remove();
            self.reserved_bytes += read.bytes;
            wakers.extend(read.waker);
        }
        wakers
    }
}

impl ReadTurn {
    fn join(shared: &Arc<Mutex<Line>>, bytes: usize) -> Self {
        let mut line = lock(shared);
        line.last_ticket += 1;
        let ticket = line.last_ticket;
        if line.admits_at_once(bytes) {
            line.reserved_bytes += bytes;
        } else {
            line.waiting.insert(ticket, WaitingRead { bytes, waker: None });
        }
        Self { bytes, line: shared.clone(), ticket }
    }

    /// The longest result that the read accepts. `None` if it accepts any.
    pub(super) fn limit(&self) -> Option<usize> {
        (self.bytes < MAX_RESULT_BYTES).then_some(self.bytes)
    }

    pub(super) fn has_come(&self) -> bool {
        !lock(&self.line).waiting.contains_key(&self.ticket)
    }

    pub(super) fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        let mut line = lock(&self.line);
        let Some(read) = line.waiting.get_mut(&self.ticket) else { return Poll::Ready(()) };
        let former = replace_waker(&mut read.waker, cx.waker());
        drop(line);
        drop(former);
        Poll::Pending
    }
}

impl Drop for ReadTurn {
    fn drop(&mut self) {
        let mut line = lock(&self.line);
        let place = line.waiting.remove(&self.ticket);
        if place.is_none() {
            line.reserved_bytes -= self.bytes;
        }
        // A large read that leaves the head of the line may have kept smaller ones waiting.
        let wakers = line.admit_waiting();
        drop(line);
        drop(place);
        wakers.into_iter().for_each(wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turn_for(window: &ReadWindow, length: usize) -> ReadTurn {
        window.next_turn(&ReadTurn::join(&window.small, SMALL_RESULT_BYTES), length)
    }

    #[test]
    fn dropped_read_gives_up_its_turn_or_its_place() {
        let window = ReadWindow::default();
        let mut reading: Vec<_> = (0..4).map(|_| window.first_turn()).collect();
        assert!(reading.iter().all(|it| it.limit().is_none() && it.has_come()));
        assert_eq!(window.first_turn().limit(), Some(SMALL_RESULT_BYTES));
        let [cancelled, first, second] = [(); 3].map(|()| turn_for(&window, MAX_RESULT_BYTES));
        drop(cancelled);
        assert!(!first.has_come());
        reading.pop();
        assert!(first.has_come() && !second.has_come());
        drop((reading, first, second));
        assert_eq!(lock(&window.large).reserved_bytes, 0);
        assert_eq!(lock(&window.small).reserved_bytes, 0);
    }

    #[test]
    fn window_admits_as_many_reads_as_their_bytes_allow() {
        for length in [20_000, 200_000, MAX_RESULT_BYTES] {
            let window = ReadWindow::default();
            let turns: Vec<_> = (0..300).map(|_| turn_for(&window, length)).collect();
            assert_eq!(turns.iter().filter(|it| it.has_come()).count(), WINDOW_BYTES / length);
        }
    }

    #[test]
    fn large_read_is_not_overtaken_until_it_is_cancelled() {
        let window = ReadWindow::default();
        let _reading = [(); 4].map(|()| turn_for(&window, 900_000));
        let large = turn_for(&window, MAX_RESULT_BYTES);
        let behind = [(); 2].map(|()| turn_for(&window, 20_000));
        assert!(!behind.iter().any(ReadTurn::has_come));
        assert!(window.first_turn().has_come());
        drop(large);
        assert!(behind.iter().all(ReadTurn::has_come));
    }

    #[test]
    fn read_of_a_result_that_keeps_growing_soon_accepts_any() {
        let window = ReadWindow::default();
        let mut turn = turn_for(&window, SMALL_RESULT_BYTES + 1);
        for _ in 0..6 {
            let length = turn.limit().unwrap() + 1;
            turn = window.next_turn(&turn, length);
        }
        assert_eq!(turn.limit(), None);
    }
}
