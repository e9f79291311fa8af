//! Keeps the reactor watching for the close of a socket that another thread reads.
//!
//! On macOS, `poll` silently drops a watch for `POLLHUP` alone as soon as input arrives. So the
//! reactor asks for input too. After some has come, it stops asking for a while, lest it wake for
//! each reply or spin on unread input, and then polls again. A silent socket costs no wake-up.

use super::clock;
use super::socket::CLOSED_BY_PEER;
use redismutex_core::Instant;
use rustix::event::PollFlags;
use std::time::Duration;

/// Linux has `POLLRDHUP`, and Windows reports a close unasked. Neither needs any of this.
const INPUT_ENDS_WATCH: bool = CLOSED_BY_PEER.contains(PollFlags::HUP);

/// How late a close may be noticed. A holder has to be back before a new client's wait of 3 s ends.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Adjusts the reactor's `poll` for the sources whose interest is only [`CLOSED_BY_PEER`].
#[derive(Default)]
pub(super) struct CloseWatch {
    /// Set while input is not asked for, so that a watch may have been dropped.
    recheck_at: Option<Instant>,
}

impl CloseWatch {
    /// Call this before each `poll`. Returns when that must end at the latest.
    pub(super) fn begin(&mut self) -> Instant {
        self.recheck_at.take_if(|time| *time <= clock::now());
        self.recheck_at.unwrap_or(Instant::NEVER)
    }

    /// The events to poll for.
    pub(super) fn request(&self, interest: PollFlags) -> PollFlags {
        let asks_for_input = is_fragile(interest) && self.recheck_at.is_none();
        if asks_for_input { interest | PollFlags::IN } else { interest }
    }

    /// The `events` that the source gets to see.
    pub(super) fn filter(&mut self, interest: PollFlags, events: PollFlags) -> PollFlags {
        if !is_fragile(interest) || !events.contains(PollFlags::IN) {
            return events;
        }
        self.recheck_at = Some(clock::now() + RECHECK_INTERVAL);
        events - PollFlags::IN
    }
}

fn is_fragile(interest: PollFlags) -> bool {
    INPUT_ENDS_WATCH && interest == CLOSED_BY_PEER
}

#[cfg(test)]
#[cfg(unix)]
mod timed {
    use super::*;
    use crate::sys::reactor::{EventSource, Reactor};
    use crate::sys::socket::{self, LocalStream};
    use redismutex_testkit::eventually;
    use rustix::fd::{AsFd as _, BorrowedFd};
    use std::io::Write as _;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::sync::{Arc, OnceLock};
    use std::thread::sleep;

    /// A socket without a reading thread.
    struct Watched {
        socket: LocalStream,
        polls: AtomicU32,
        reported: OnceLock<Instant>,
    }

    impl EventSource for Watched {
        fn socket(&self) -> BorrowedFd<'_> {
            self.socket.as_fd()
        }

        fn interest(&self) -> Option<PollFlags> {
            self.polls.fetch_add(1, Ordering::Relaxed);
            self.reported.get().is_none().then_some(CLOSED_BY_PEER)
        }

        fn ready(&self, _: PollFlags) {
            self.reported.get_or_init(clock::now);
        }
    }

    /// Runs `test` with the socket and its peer. The reactor is private, so nothing else wakes it.
    fn watching(test: impl FnOnce(&Watched, LocalStream)) {
        let (socket, peer) = socket::pair().unwrap();
        let watched = Arc::new(Watched { socket, polls: 0.into(), reported: OnceLock::new() });
        let reactor = Reactor::new().unwrap();
        reactor.watch(watched.clone());
        reactor.start().unwrap();
        eventually(|| watched.polls.load(Ordering::Relaxed) > 0);
        test(&watched, peer);
        reactor.stop();
    }

    #[test]
    fn close_after_input_is_noticed_before_the_reactor_wakes_by_itself() {
        watching(|watched, mut peer| {
            peer.write_all(b"+OK\r\n").unwrap();
            sleep(Duration::from_millis(200));
            assert!(watched.reported.get().is_none(), "input is no close");
            let closed = clock::now();
            drop(peer);
            eventually(|| watched.reported.get().is_some());
            let delay = closed.until(*watched.reported.get().unwrap());
            assert!(delay < Duration::from_secs(2), "{delay:?}");
        });
    }

    #[test]
    fn silence_wakes_nobody_and_unread_input_seldom() {
        watching(|watched, mut peer| {
            let polls = || watched.polls.load(Ordering::Relaxed);
            sleep(Duration::from_millis(1200));
            assert_eq!(polls(), 1);
            peer.write_all(b"+OK\r\n").unwrap();
            sleep(Duration::from_millis(1200));
            assert!(polls() < 20, "{} polls", polls());
        });
    }
}
