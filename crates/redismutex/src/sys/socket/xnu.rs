//! Imitates on Linux the `poll` of macOS (`bsd/kern/sys_generic.c` of XNU), for tests.
//!
//! XNU watches for `POLLIN` and `POLLHUP` with a single read filter, which fires once. If input
//! comes and only `POLLHUP` was asked for, the call reports nothing, and sleeps on without that
//! socket. The end of input is a `POLLHUP`.

use super::system_poll;
use rustix::event::{self, PollFlags};
use rustix::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

/// Like the `PollFd` of rustix, which does not tell the events that were asked for.
pub(crate) struct PollFd<'a> {
    fd: BorrowedFd<'a>,
    events: PollFlags,
    revents: PollFlags,
}

impl<'a> PollFd<'a> {
    pub(crate) fn new(fd: &'a impl AsFd, events: PollFlags) -> Self {
        Self::from_borrowed_fd(fd.as_fd(), events)
    }

    pub(crate) fn from_borrowed_fd(fd: BorrowedFd<'a>, events: PollFlags) -> Self {
        Self { fd, events, revents: PollFlags::empty() }
    }

    pub(crate) fn revents(&self) -> PollFlags {
        self.revents
    }

    /// The request to Linux that stands for the filters of XNU.
    fn filters(&self) -> event::PollFd<'a> {
        let mut events = self.events & PollFlags::OUT;
        if self.events.intersects(PollFlags::IN | PollFlags::HUP) {
            events |= PollFlags::IN | PollFlags::RDHUP;
        }
        event::PollFd::from_borrowed_fd(self.fd, events)
    }

    /// Turns the events that Linux has reported into those of XNU.
    fn report(&mut self, fired: PollFlags) {
        let has_ended = fired.intersects(PollFlags::RDHUP | PollFlags::HUP | PollFlags::ERR);
        self.revents = match has_ended {
            true => PollFlags::HUP | (self.events & PollFlags::IN),
            false => fired & (self.events | PollFlags::NVAL),
        };
    }
}

/// Like [`system_poll`], with the rules of XNU.
pub(crate) fn poll(sockets: &mut [PollFd<'_>], timeout: Duration) {
    // The timeout is in whole milliseconds, and rustix rounds it up.
    let millis = timeout.as_nanos().div_ceil(1_000_000) as u64;
    let deadline = Instant::now() + Duration::from_millis(millis);
    let mut watched: Vec<_> = sockets.iter_mut().collect();
    loop {
        let mut filters: Vec<_> = watched.iter().map(|socket| socket.filters()).collect();
        system_poll(&mut filters, deadline.saturating_duration_since(Instant::now()));
        let fired: Vec<_> = filters.iter().map(event::PollFd::revents).collect();
        watched.iter_mut().zip(&fired).for_each(|(socket, fired)| socket.report(*fired));
        let has_event = watched.iter().any(|socket| !socket.revents.is_empty());
        if has_event || fired.iter().all(PollFlags::is_empty) {
            return;
        }
        let mut is_unused = fired.iter().map(PollFlags::is_empty);
        watched.retain(|_| is_unused.next() == Some(true));
    }
}
