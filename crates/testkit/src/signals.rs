//! Signals for child processes.

use std::process::Child;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Sends a signal. The child must not have been reaped, or its id could have been reused.
pub(crate) fn send(child: &Child, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(child.id()).expect("a process id"));
    kill(pid, signal).unwrap_or_else(|error| panic!("{signal} for process {pid}: {error}"));
}

pub(crate) fn kill9(mut child: Child) {
    // Both fail only for a process that has already been waited for.
    let _ = child.kill();
    let _ = child.wait();
}
