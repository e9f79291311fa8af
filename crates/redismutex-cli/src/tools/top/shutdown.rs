//! Exits `top` on a signal or a hang-up, even if the drawing thread is blocked on the terminal.

use crate::exit::{Failure, of_signal};
use crate::signals::{TERMINATION_SIGNALS, pid_one};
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

/// How long the drawing thread gets to restore the terminal before the exit is forced.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);

/// Holds the termination signal that arrived, or 0.
pub(super) struct ShutdownWatcher(Arc<AtomicI32>);

impl ShutdownWatcher {
    /// Starts the threads that watch for signals and for a hang-up.
    pub(super) fn watch() -> Result<Self, Failure> {
        let asked = Arc::new(AtomicI32::new(0));
        let mut signals = Signals::new(TERMINATION_SIGNALS)?;
        pid_one::disarm(&TERMINATION_SIGNALS);
        let noted = asked.clone();
        let obey = move || {
            if let Some(signal) = signals.forever().next() {
                noted.store(signal, Ordering::Relaxed);
                thread::sleep(EXIT_TIMEOUT);
                let _ = disable_raw_mode();
                exit(of_signal(signal).into());
            }
        };
        crate::tools::spawn("signals", obey)?;
        crate::tools::spawn("terminal", || {
            wait_until_gone();
            exit(of_signal(SIGHUP).into());
        })?;
        Ok(Self(asked))
    }

    pub(super) fn signal(&self) -> Option<i32> {
        Some(self.0.load(Ordering::Relaxed)).filter(|signal| *signal != 0)
    }
}

/// Returns when the other end of the terminal on standard input is closed.
#[cfg(has_linux_calls)]
fn wait_until_gone() {
    let terminal = io::stdin();
    // `poll` reports a hang-up even if no events are requested.
    let mut polled = [PollFd::new(terminal.as_fd(), PollFlags::empty())];
    while !matches!(poll(&mut polled, PollTimeout::NONE), Ok(1..)) {}
}

/// On macOS, `poll` watches only for requested events, and a key press ends a watch for a hang-up.
#[cfg(not(has_linux_calls))]
fn wait_until_gone() {
    const INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);
    let terminal = io::stdin();
    loop {
        let mut polled = [PollFd::new(terminal.as_fd(), PollFlags::POLLHUP)];
        let _ = poll(&mut polled, PollTimeout::ZERO);
        if polled[0].revents().is_some_and(|events| events.contains(PollFlags::POLLHUP)) {
            return;
        }
        std::thread::sleep(INTERVAL);
    }
}
