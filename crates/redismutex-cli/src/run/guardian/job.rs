//! Starts, signals and reaps the command.

use crate::process::{Handle, Orphans, ProcessTree, Refusal, has_procfs, has_terminal};
use crate::signals;
use nix::libc::ENOEXEC;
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
    pub(super) environment: Vec<(OsString, Option<OsString>)>,
    pub(super) input: Option<OwnedFd>,
}

pub(super) struct RunningCommand {
    pub(super) pid: i32,
    /// Whether the command has its own process group, so that signals to ours do not reach it. It
    /// gets one only if there is no /proc to find its descendants in, and no terminal to share.
    pub(super) leads_group: bool,
    status: Option<i32>,
    /// The command and its descendants.
    pub(super) tree: ProcessTree,
}

impl RunningCommand {
    pub(super) fn start(spec: &mut CommandSpec) -> io::Result<Self> {
        let leads_group = !has_procfs() && !has_terminal();
        let input = spec.input.take();
        let spawn = |command: &mut Command| {
            command.args(&spec.args);
            for (name, value) in &spec.environment {
                match value {
                    Some(value) => command.env(name, value),
                    None => command.env_remove(name),
                };
            }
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
        let pid = started?.id().cast_signed();
        let tree = ProcessTree::new([Handle::child(pid)], Orphans::Adopted)
            .with_group(leads_group.then_some(pid));
        Ok(Self { pid, leads_group, status: None, tree })
    }

    /// Reaps all exited children, including adopted orphans. Returns the command's wait status if
    /// the command was among them.
    pub(super) fn reap(&mut self) -> Option<i32> {
        let mut ended = None;
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if pid.as_raw_pid() == self.pid && !self.has_ended() {
                self.tree.forget(self.pid);
                ended = Some(status.as_raw());
                self.status = ended;
            }
        }
        ended
    }

    pub(super) fn has_ended(&self) -> bool {
        self.status.is_some()
    }

    /// Whether the command has succeeded while an orphan that we have adopted runs on.
    pub(super) fn has_left_orphans(&self) -> bool {
        self.status == Some(0) && matches!(wait(WaitOptions::NOHANG), Ok(None))
    }

    /// Whether the command has a handler for the signal. `false` without /proc.
    pub(super) fn catches(&self, number: i32) -> bool {
        signals::is_in_mask(self.pid, "SigCgt:", number)
    }

    /// Signals only the command.
    pub(super) fn signal(&self, number: i32) -> Result<(), Refusal> {
        // If the command has been reaped, its PID may belong to another process now.
        if self.has_ended() { Ok(()) } else { Handle::child(self.pid).signal(number) }
    }
}
