//! A shell that `hold` keeps a lock for.

use super::notice::reopen_errors;
use super::steps::StepFinder;
use crate::process::{self, Handle, Process};
use std::fs;
use std::os::unix::process::parent_id;
use std::time::Duration;

pub(super) const SHELL_POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Shell {
    pub(super) process: Process,
    handle: Handle,
    /// Finds the foreground commands that outlive the shell. `None` for an interactive shell.
    pub(super) steps: Option<StepFinder>,
    /// The shell's standard error, if /proc cannot open it: a socket, or a file of another user.
    pub(super) errors: Option<fs::File>,
}

impl Shell {
    pub(super) fn of(pid: i32) -> Option<Self> {
        let process = Process::of(pid)?;
        Some(Self {
            process,
            handle: Handle::open(process),
            steps: StepFinder::of(process),
            errors: None,
        })
    }

    pub(super) fn is_alive(&self) -> bool {
        self.handle.is_alive()
    }

    pub(super) fn open_errors(&self) -> Option<fs::File> {
        reopen_errors(self.process).or_else(|| self.errors.as_ref()?.try_clone().ok())
    }
}

/// Whether the shell is alive, or a foreground command of the killed shell is still running.
pub(super) fn is_running(shell: &mut Shell) -> bool {
    shell.is_alive() || shell.steps.as_mut().is_some_and(StepFinder::has_running)
}

/// The PID of the shell that called `hold`. The short-lived subshell of `$(…)` is skipped. It is
/// recognised by having its parent's command line and our standard output. The subshell of `( … )`
/// has a different output, so it counts as the caller.
pub(super) fn caller() -> i32 {
    let line = |pid: i32| fs::read(format!("/proc/{pid}/cmdline")).ok();
    let output = |pid: i32| fs::read_link(format!("/proc/{pid}/fd/1")).ok();
    let ours = output(process::own_id());
    let mut shell = parent_id().cast_signed();
    while let Some(parent) = process::parent_id(shell).filter(|parent| *parent > 0) {
        if line(parent).is_none() || line(parent) != line(shell) || output(shell) != ours {
            break;
        }
        shell = parent;
    }
    shell
}
