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

/// Reads that get their permits in the order of their tickets.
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

/// A read's place in its line, and once granted its reserved bytes. A drop gives up either.
pub(super) struct ReadPermit {
    bytes: usize,
    line: Arc<Mutex<Line>>,
    ticket: u64,
}

impl ReadWindow {
    /// The permit of a read that knows nothing of its result.
    pub(super) fn first_permit(&self) -> ReadPermit {
        let has_room = lock(&self.large).admits_at_once(MAX_RESULT_BYTES);
        match has_room {
            true => ReadPermit::join(&self.large, MAX_RESULT_BYTES),
            false => ReadPermit::join(&self.small, SMALL_RESULT_BYTES),
        }
    }

    /// The successor of a `permit` that was too small for a result of `length` bytes.
    pub(super) fn next_permit(&self, permit: &ReadPermit, length: usize) -> ReadPermit {
        // Doubling ends the tries for a result that grows between all of them.
        let has_grown = permit.bytes > SMALL_RESULT_BYTES;
        let bytes = if has_grown { length.max(2 * permit.bytes) } else { length };
        ReadPermit::join(&self.large, bytes.min(MAX_RESULT_BYTES))
    }
}

impl Line {
    fn admits_at_once(&self, bytes: usize) -> bool {
        self.waiting.is_empty() && self.reserved_bytes + bytes <= WINDOW_BYTES
    }

    /// Grants the permits of the first reads that fit, and returns their wakers.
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

impl ReadPermit {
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

    pub(super) fn is_granted(&self) -> bool {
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

impl Drop for ReadPermit {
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

    fn permit_for(window: &ReadWindow, length: usize) -> ReadPermit {
        window.next_permit(&ReadPermit::join(&window.small, SMALL_RESULT_BYTES), length)
    }

    #[test]
    fn dropped_read_gives_up_its_turn_or_its_place() {
        let window = ReadWindow::default();
        let mut reading: Vec<_> = (0..4).map(|_| window.first_permit()).collect();
        assert!(reading.iter().all(|it| it.limit().is_none() && it.is_granted()));
        assert_eq!(window.first_permit().limit(), Some(SMALL_RESULT_BYTES));
        let [cancelled, first, second] = [(); 3].map(|()| permit_for(&window, MAX_RESULT_BYTES));
        drop(cancelled);
        assert!(!first.is_granted());
        reading.pop();
        assert!(first.is_granted() && !second.is_granted());
        drop((reading, first, second));
        assert_eq!(lock(&window.large).reserved_bytes, 0);
        assert_eq!(lock(&window.small).reserved_bytes, 0);
    }

    #[test]
    fn window_admits_as_many_reads_as_their_bytes_allow() {
        for length in [20_000, 200_000, MAX_RESULT_BYTES] {
            let window = ReadWindow::default();
            let permits: Vec<_> = (0..300).map(|_| permit_for(&window, length)).collect();
            assert_eq!(permits.iter().filter(|it| it.is_granted()).count(), WINDOW_BYTES / length);
        }
    }

    #[test]
    fn large_read_is_not_overtaken_until_it_is_cancelled() {
        let window = ReadWindow::default();
        let _reading = [(); 4].map(|()| permit_for(&window, 900_000));
        let large = permit_for(&window, MAX_RESULT_BYTES);
        let behind = [(); 2].map(|()| permit_for(&window, 20_000));
        assert!(!behind.iter().any(ReadPermit::is_granted));
        assert!(window.first_permit().is_granted());
        drop(large);
        assert!(behind.iter().all(ReadPermit::is_granted));
    }

    #[test]
    fn read_of_a_result_that_keeps_growing_soon_accepts_any() {
        let window = ReadWindow::default();
        let mut permit = permit_for(&window, SMALL_RESULT_BYTES + 1);
        for _ in 0..6 {
            let length = permit.limit().unwrap() + 1;
            permit = window.next_permit(&permit, length);
        }
        assert_eq!(permit.limit(), None);
    }
}
