//! A shell that `hold` keeps a lock for, and how its work is terminated when the lock is lost.

use super::KILL_AFTER;
use super::steps::{Steps, is_interactive};
use crate::process::{Process, ProcessSet, all};
use crate::signals::mask_of;
use nix::libc::{SIGKILL, SIGTERM};
use nix::unistd::{Pid, getpgid, getpgrp};
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::process::parent_id;
use std::sync::{OnceLock, mpsc};
use std::time::{Duration, Instant};

/// How often to look whether the shell has ended.
pub(super) const SHELL_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a further step may work without the lock.
const STEP_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long the run may take to find out why the lock was lost.
const REASON_TIMEOUT: Duration = Duration::from_secs(2);
/// The reason if the run gives none.
const NO_REASON: &str = "redismutex: the lock was lost: a background process of `hold` was killed \
                         or stopped, or the server does not answer\n";

/// A process that the lock is held for.
pub(super) struct Shell {
    pub(super) process: Process,
    pub(super) steps: Option<Steps>,
}

impl Shell {
    pub(super) fn of(pid: i32) -> Option<Self> {
        Process::of(pid).map(|process| Self { process, steps: Steps::of(process) })
    }
}

/// A shell that was killed was at a step, and that works on.
pub(super) fn is_running(shell: &Shell) -> bool {
    shell.process.is_alive() || shell.steps.as_ref().is_some_and(|steps| steps.left().is_alive())
}

/// The lock is lost: ends the work of all shells at the same time.
pub(super) fn terminate_all(shells: &[Shell]) {
    // A subshell ends with the shell that started it, and must not get TERM twice.
    let is_nested = |shell: &&Shell| {
        let parent = Process::parent_of(shell.process.pid());
        let mut ancestors = std::iter::successors(parent, |pid| Process::parent_of(*pid));
        ancestors.any(|pid| shells.iter().any(|it| Some(it.process) == Process::of(pid)))
    };
    let outermost: Vec<&Shell> = shells.iter().filter(|shell| !is_nested(shell)).collect();
    let end = |shell: &Shell| match &shell.steps {
        _ if shell.process.is_alive() => terminate(shell.process),
        Some(steps) => steps.left().end(KILL_AFTER, |processes| processes.grow(None), |_| {}),
        None => {}
    };
    std::thread::scope(|scope| {
        for shell in outermost {
            scope.spawn(move || end(shell));
        }
    });
}

/// The lock is lost: the shell has to end, and the step that it is at, which a shell would wait
/// for.
fn terminate(shell: Process) {
    // Opened now: it is not to be found when the shell has ended.
    let errors = OpenOptions::new().append(true).open(format!("/proc/{}/fd/2", shell.pid()));
    let reason = std::thread::spawn(move || forward_reason(errors?));
    let ours = getpgrp();
    // The first process of a container is the parent of ours, too.
    let steps = |processes: &mut ProcessSet| processes.grow(Some(ours));
    let mut work = ProcessSet::of(Some(shell));
    if is_immune_to_sigterm(shell) {
        // It goes on to its next step, until it has no more.
        let kill_at = Instant::now() + KILL_AFTER;
        while shell.is_alive() {
            work.end_joined(steps);
            if Instant::now() >= kill_at {
                work.signal(SIGKILL);
            }
            std::thread::sleep(STEP_POLL_INTERVAL);
        }
        return;
    }
    if is_interactive(shell) {
        // A person reads why, and goes on without the lock. Only what runs has to end.
        steps(&mut work);
        work.remove(shell);
    }
    let (group, before) = (getpgid(Some(Pid::from_raw(shell.pid()))), all());
    let last = |processes: &mut ProcessSet| {
        let _ = group.map(|group| processes.adopt(group, &before));
    };
    work.end(KILL_AFTER, steps, last);
    let deadline = Instant::now() + REASON_TIMEOUT + SHELL_POLL_INTERVAL;
    while !reason.is_finished() && Instant::now() < deadline {
        std::thread::sleep(SHELL_POLL_INTERVAL);
    }
}

/// Hands on what the run says of the loss: our standard input is its standard error.
fn forward_reason(mut errors: fs::File) -> io::Result<()> {
    // Every shell is told the same line.
    static LINE: OnceLock<String> = OnceLock::new();
    let line = LINE.get_or_init(|| {
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || sender.send(io::stdin().lines().next()));
        match receiver.recv_timeout(REASON_TIMEOUT) {
            Ok(Some(Ok(line))) => line + "\n",
            _ => NO_REASON.to_owned(),
        }
    });
    errors.write_all(line.as_bytes())
}

/// The system keeps signals from the first process of a container, unless it catches them.
fn is_immune_to_sigterm(shell: Process) -> bool {
    shell.pid() == 1 && mask_of("1", "SigCgt:") >> (SIGTERM - 1) & 1 == 0 && !is_interactive(shell)
}

/// The process that called `hold`. `$(…)` runs us in a copy of a shell that ends at once: it has
/// the same command line, and our output. A copy for `( … )` has another output, and takes the lock
/// for itself.
pub(super) fn caller() -> i32 {
    let line = |pid: i32| fs::read(format!("/proc/{pid}/cmdline")).ok();
    let output = |pid: i32| fs::read_link(format!("/proc/{pid}/fd/1")).ok();
    let ours = output(std::process::id().cast_signed());
    let mut shell = parent_id().cast_signed();
    while let Some(parent) = Process::parent_of(shell).filter(|parent| *parent > 0) {
        if line(parent).is_none() || line(parent) != line(shell) || output(shell) != ours {
            break;
        }
        shell = parent;
    }
    shell
}
