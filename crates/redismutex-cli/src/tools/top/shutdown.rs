//! Ends the view by a signal, and with its terminal, whatever the thread that draws is doing:
//! reading from a terminal that is gone never returns, and writing to one that takes nothing may
//! not either.

use crate::exit::of_signal;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use ratatui::crossterm::terminal::disable_raw_mode;
use signal_hook::consts::SIGHUP;
use signal_hook::iterator::Signals;
use std::io;
use std::os::fd::AsFd as _;
use std::process::exit;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::thread;
use std::time::Duration;

/// How long the view may take to give the terminal back by itself.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);

/// The signal that asked for the end, once there was one.
pub(super) struct ShutdownWatcher(Arc<AtomicI32>);

impl ShutdownWatcher {
    /// Watches the signals and the terminal from now on.
    pub(super) fn watch() -> io::Result<Self> {
        let asked = Arc::new(AtomicI32::new(0));
        let mut signals = Signals::new(crate::signals::TERMINATION_SIGNALS)?;
        let noted = asked.clone();
        let obey = move || {
            if let Some(signal) = signals.forever().next() {
                noted.store(signal, Ordering::Relaxed);
                thread::sleep(EXIT_TIMEOUT);
                let _ = disable_raw_mode();
                exit(of_signal(signal).into());
            }
        };
        thread::Builder::new().name("signals".into()).spawn(obey)?;
        thread::Builder::new().name("terminal".into()).spawn(|| {
            wait_until_gone();
            exit(of_signal(SIGHUP).into());
        })?;
        Ok(Self(asked))
    }

    /// The signal that asked for the end.
    pub(super) fn signal(&self) -> Option<i32> {
        Some(self.0.load(Ordering::Relaxed)).filter(|signal| *signal != 0)
    }
}

/// Returns when the other end of the terminal on standard input is closed.
fn wait_until_gone() {
    let terminal = io::stdin();
    // Asked for nothing, poll still tells of an end.
    let mut polled = [PollFd::new(terminal.as_fd(), PollFlags::empty())];
    while !matches!(poll(&mut polled, PollTimeout::NONE), Ok(1..)) {}
}
