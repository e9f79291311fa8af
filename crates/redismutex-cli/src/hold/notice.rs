//! Tells a script on its standard error why the lock was lost, and what could not be stopped.

use crate::env;
use crate::message::{self, LOST_PREFIX, PROGRAM_PREFIX};
use crate::process::{Process, has_procfs};
use crate::report::{LockNames, REMOTE_JOB_NOTE};
use nix::libc::O_NONBLOCK;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::{Duration, Instant};

/// How long to wait for the background run to report why the lock was lost.
const REASON_TIMEOUT: Duration = Duration::from_secs(2);
const NO_REASON: &str =
    "a background process of `hold` was killed or stopped, or the server does not answer";

/// Needs no thread and never blocks, so that it cannot delay a signal.
pub(super) struct LossNotice {
    errors: Vec<File>,
    /// Until when the reason is awaited; `None` once it has been written.
    reason_until: Option<Instant>,
    /// These follow the reason.
    sentences: Vec<String>,
}

impl LossNotice {
    /// `errors` has the standard error of each shell.
    pub(super) fn new(errors: Vec<File>) -> Self {
        let reason_until = (!errors.is_empty()).then(|| Instant::now() + REASON_TIMEOUT);
        Self { errors, reason_until, sentences: Vec::new() }
    }

    pub(super) fn add(&mut self, sentences: impl Iterator<Item = String>) {
        self.sentences.extend(sentences);
    }

    /// Writes what is known by now. Returns whether the reason has been written.
    pub(super) fn write(&mut self) -> bool {
        if let Some(until) = self.reason_until {
            let is_late = Instant::now() >= until;
            let Some(line) = read_reason().or(is_late.then(no_reason)) else {
                return false;
            };
            self.reason_until = None;
            let lock = lock_name();
            let outcome =
                format!("stopping the shell's work under {lock} with SIGTERM{REMOTE_JOB_NOTE}");
            self.print(&format!("{line}\n{}", message::line(&outcome)));
        }
        for sentence in std::mem::take(&mut self.sentences) {
            self.print(&message::line(&sentence));
        }
        true
    }

    fn print(&mut self, line: &str) {
        // A shell's standard error that is full or closed gets no message.
        for errors in self.errors.iter_mut().filter(|it| is_ready(it, PollFlags::OUT)) {
            let _ = errors.write_all(line.as_bytes());
        }
    }
}

/// Opens the standard error of `shell` without blocking, as a named pipe may have no reader.
pub(super) fn reopen_errors(shell: Process) -> Option<File> {
    let path = has_procfs().then(|| format!("/proc/{}/fd/2", shell.pid()))?;
    OpenOptions::new().append(true).custom_flags(O_NONBLOCK).open(path).ok()
}

fn lock_name() -> LockNames {
    LockNames::of(std::env::var_os(env::KEY))
}

/// Stands in for the line of the background run.
fn no_reason() -> String {
    format!("{PROGRAM_PREFIX}{LOST_PREFIX} ({}): {NO_REASON}", lock_name().keys())
}

fn is_ready(fd: &impl AsFd, flags: PollFlags) -> bool {
    poll(&mut [PollFd::new(fd, flags)], Some(&Timespec::default())) == Ok(1)
}

/// The next line of our standard input, which is the standard error of the background run. `None`
/// if there is none yet.
fn read_reason() -> Option<String> {
    let input = io::stdin();
    is_ready(&input, PollFlags::IN).then(|| match input.lines().next() {
        Some(Ok(line)) => line,
        _ => no_reason(),
    })
}
