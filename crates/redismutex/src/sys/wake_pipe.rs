//! Ends a thread's `poll` from another thread.

use super::socket::{self, LocalStream};
use rustix::event::{PollFd, PollFlags};
use std::io::{self, Read, Write};

/// A byte that is written to the first socket makes the second readable.
pub(crate) struct WakePipe(LocalStream, LocalStream);

impl WakePipe {
    pub(crate) fn new() -> io::Result<Self> {
        let (sender, receiver) = socket::pair()?;
        sender.set_nonblocking(true)?;
        receiver.set_nonblocking(true)?;
        Ok(Self(sender, receiver))
    }

    pub(crate) fn wake(&self) {
        // If the socket is full, a wake-up is already pending.
        let _ = (&self.0).write(b"!");
    }

    pub(crate) fn poll_fd(&self) -> PollFd<'_> {
        PollFd::new(&self.1, PollFlags::IN)
    }

    /// Discards the pending wake-ups.
    pub(crate) fn drain(&self) {
        let _ = (&self.1).read(&mut [0; 64]);
    }
}
