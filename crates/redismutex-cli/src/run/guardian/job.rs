//! Starts, signals and reaps the command.

use crate::process::{Orphans, Process, ProcessTree, has_procfs, signal_to};
use crate::signals;
use nix::libc::{ENOEXEC, SIGCONT, SIGKILL, SIGTERM};
use nix::sys::signal::killpg;
use nix::unistd::Pid;
use rustix::process::{WaitOptions, wait};
use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// The user's command as the guardian receives it from the supervisor, before it is started.
#[derive(Default)]
pub(super) struct CommandSpec {
    pub(super) file: OsString,
    /// `argv[0]`.
    pub(super) name: OsString,
    pub(super) args: Vec<OsString>,
    pub(super) environment: Vec<(OsString, OsString)>,
    pub(super) input: Option<OwnedFd>,
}

pub(super) struct RunningCommand {
    pid: Pid,
    /// Whether the command has its own process group, so that signals to ours do not reach it. It
    /// gets one only if there is no /proc to find its descendants in, and no terminal to share.
    pub(super) leads_group: bool,
    status: Option<i32>,
    tree: ProcessTree,
}

impl RunningCommand {
    pub(super) fn start(spec: &mut CommandSpec) -> io::Result<Self> {
        let leads_group = !has_procfs() && std::fs::File::open("/dev/tty").is_err();
        let input = spec.input.take();
        let spawn = |command: &mut Command| {
            command.args(&spec.args).envs(spec.environment.iter().cloned());
            if let Some(input) = &input {
                command.stdin(input.try_clone()?);
            }
            if leads_group {
                command.process_group(0);
            }
            command.spawn()
        };
        let started = match spawn(Command::new(&spec.file).arg0(&spec.name)) {
            // A script without `#!` is run by /bin/sh, as shells do.
            Err(error) if error.raw_os_error() == Some(ENOEXEC) => {
                spawn(Command::new("/bin/sh").arg(&spec.file))
            }
            started => started,
        };
        let pid = Pid::from_raw(started?.id().cast_signed());
        let tree = ProcessTree::new(Process::of(pid.as_raw()), Orphans::Adopted);
        Ok(Self { pid, leads_group, status: None, tree })
    }

    /// Reaps all exited children, including adopted orphans. Returns the command's wait status if
    /// the command was among them.
    pub(super) fn reap(&mut self) -> Option<i32> {
        let mut ended = None;
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if pid.as_raw_pid() == self.pid.as_raw() {
                ended = Some(status.as_raw());
                self.status = ended;
            }
        }
        ended
    }

    pub(super) fn has_ended(&self) -> bool {
        self.status.is_some()
    }

    /// Whether the command has a handler for the signal. `false` without /proc.
    pub(super) fn catches(&self, number: i32) -> bool {
        signals::mask_of(&self.pid.to_string(), "SigCgt:") >> (number - 1) & 1 == 1
    }

    /// Signals only the command. Fails if the command runs as another user.
    pub(super) fn signal(&self, number: i32) -> nix::Result<()> {
        // If the command has exited, its PID may belong to another process now.
        if self.has_ended() { Ok(()) } else { signal_to(self.pid, number) }
    }

    /// Records the command's descendants, so that [`Self::pursue`] waits for them.
    pub(super) fn record_descendants(&mut self) {
        // Without a signal, nothing can be refused.
        let _ = self.tree.signal(&[]);
    }

    /// Sends signals to the command and its descendants.
    pub(super) fn signal_tree(&mut self, signals: &[i32]) -> nix::Result<()> {
        if has_procfs() {
            return self.tree.signal(signals);
        }
        signals.iter().try_for_each(|number| match self.leads_group {
            true => signal_to(Pid::from_raw(-self.pid.as_raw()), *number),
            false => self.signal(*number),
        })
    }

    /// Sends SIGTERM, then SIGCONT so that stopped processes handle it.
    pub(super) fn terminate(&mut self) -> nix::Result<()> {
        self.signal_tree(&[SIGTERM, SIGCONT])
    }

    pub(super) fn kill(&mut self) -> nix::Result<()> {
        if has_procfs() { self.tree.kill() } else { self.signal_tree(&[SIGKILL]) }
    }

    /// Sends the last signals to new orphans. Returns whether a descendant is still running.
    pub(super) fn pursue(&mut self) -> bool {
        if self.leads_group { killpg(self.pid, None).is_ok() } else { self.tree.pursue() }
    }
}
