//! Receives the signals that have no handler (about 50) through one `signalfd`, because installing
//! a handler for each would take longer than running a short command.

use super::HANDLED;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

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

/// Every thread must call this, or an uncommon signal delivered to it could kill the process.
pub(crate) fn block_uncommon() {
    let _ = set().thread_block();
}

/// All signals except [`HANDLED`], hardware faults and SIGPIPE (which our own writes cause).
fn set() -> SigSet {
    let mut set = SigSet::all();
    let faults = [Signal::SIGSEGV, Signal::SIGBUS, Signal::SIGILL, Signal::SIGFPE, Signal::SIGPIPE];
    let handled = HANDLED.into_iter().filter_map(|number| Signal::try_from(number).ok());
    handled.chain(faults).for_each(|signal| set.remove(signal));
    set
}
