//! Receives the signals that have no handler (about 50) through one `signalfd`, because installing
//! a handler for each would take longer than running a short command. Without `signalfd`,
//! those of [`PORTABLE`] get handlers.

use super::HANDLED;
use crate::process::linux::signalfd;
use nix::sys::signal::{SigSet, Signal};
use signal_hook::consts::{
    SIGABRT, SIGCONT, SIGIO, SIGPROF, SIGSYS, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG,
    SIGVTALRM, SIGWINCH, SIGXCPU, SIGXFSZ,
};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) const PORTABLE: [i32; 14] = [
    SIGABRT, SIGCONT, SIGIO, SIGPROF, SIGSYS, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG,
    SIGVTALRM, SIGWINCH, SIGXCPU, SIGXFSZ,
];
/// The size of `signalfd_siginfo`, which starts with the signal's number.
const SIGINFO_BYTES: usize = 128;

static USES_HANDLERS: AtomicBool = AtomicBool::new(false);

pub(super) struct SignalQueue(OwnedFd);

impl SignalQueue {
    /// `None` without `signalfd`.
    pub(super) fn catch() -> Option<Self> {
        let queue = signalfd(set()).map(Self);
        USES_HANDLERS.store(queue.is_none(), Ordering::Relaxed);
        block_uncommon();
        queue
    }

    pub(super) fn pending(&self) -> impl Iterator<Item = i32> {
        std::iter::from_fn(|| {
            let mut info = [0; SIGINFO_BYTES];
            rustix::io::read(&self.0, &mut info).ok()?;
            info.first_chunk().copied().map(i32::from_ne_bytes)
        })
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Every thread must call this, or an uncommon signal delivered to it could kill the process.
pub(crate) fn block_uncommon() {
    if !USES_HANDLERS.load(Ordering::Relaxed) {
        let _ = set().thread_block();
    }
}

/// All signals except [`HANDLED`], hardware faults and SIGPIPE (which our own writes cause).
fn set() -> SigSet {
    let mut set = SigSet::all();
    let faults = [Signal::SIGSEGV, Signal::SIGBUS, Signal::SIGILL, Signal::SIGFPE, Signal::SIGPIPE];
    let handled = HANDLED.into_iter().filter_map(|number| Signal::try_from(number).ok());
    handled.chain(faults).for_each(|signal| set.remove(signal));
    set
}
