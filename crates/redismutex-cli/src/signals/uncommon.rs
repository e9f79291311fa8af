//! The signals that hardly ever come, some fifty. A handler for each would cost more than a short
//! command does, so that Linux is asked to queue them: they are blocked, and read like a file.

use super::HANDLED;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

/// What has come of them.
pub(super) struct SignalQueue(SignalFd);

impl SignalQueue {
    pub(super) fn catch() -> io::Result<Self> {
        block_uncommon();
        let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
        Ok(Self(SignalFd::with_flags(&set(), flags)?))
    }

    pub(super) fn pending(&self) -> impl Iterator<Item = i32> {
        let next = || self.0.read_signal().ok().flatten();
        std::iter::from_fn(next).map(|signal| signal.ssi_signo.cast_signed())
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Leaves them to the thread that reads them. For every thread of the program: one that does not
/// would die of them.
pub(crate) fn block_uncommon() {
    let _ = set().thread_block();
}

/// All that can be caught, but for those that have a handler, those by which the system tells of a
/// fault of our own, and SIGPIPE, which our own writes cause.
fn set() -> SigSet {
    let mut set = SigSet::all();
    let faults = [Signal::SIGSEGV, Signal::SIGBUS, Signal::SIGILL, Signal::SIGFPE, Signal::SIGPIPE];
    let handled = HANDLED.into_iter().filter_map(|number| Signal::try_from(number).ok());
    handled.chain(faults).for_each(|signal| set.remove(signal));
    set
}
