//! The command at work: its start, its signals, its end.

use crate::process::{ProcessSet, group_is_alive, has_procfs, signal_to};
use crate::signals;
use nix::libc::{ENOEXEC, SIGCONT, SIGKILL, SIGTERM};
use nix::unistd::Pid;
use rustix::process::{WaitOptions, wait};
use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

/// The command to run.
#[derive(Default)]
pub(super) struct JobSpec {
    pub(super) file: OsString,
    /// As the user called it.
    pub(super) name: OsString,
    pub(super) args: Vec<OsString>,
    pub(super) environment: Vec<(OsString, OsString)>,
    pub(super) input: Option<OwnedFd>,
}

pub(super) struct Job {
    pid: Pid,
    /// It leads a process group of its own, in which everything is that it has started: only where
    /// the system does not list processes, and no terminal is there to be shared.
    leads_group: bool,
    status: Option<i32>,
    processes: ProcessSet,
}

impl Job {
    pub(super) fn start(spec: &mut JobSpec) -> io::Result<Self> {
        let leads_group = !has_procfs() && std::fs::File::open("/dev/tty").is_err();
        let input = spec.input.take();
        let mut command = Command::new(&spec.file);
        command.arg0(&spec.name).args(&spec.args);
        let started = spawn(&mut command, spec, &input, leads_group);
        let started = started.or_else(|error| {
            if error.raw_os_error() != Some(ENOEXEC) {
                return Err(error);
            }
            // A script without an interpreter line: as every shell has it.
            let mut command = Command::new("/bin/sh");
            command.arg(&spec.file).args(&spec.args);
            spawn(&mut command, spec, &input, leads_group)
        });
        let pid = Pid::from_raw(started?.id().cast_signed());
        Ok(Self { pid, leads_group, status: None, processes: ProcessSet::default() })
    }

    /// Asks the system about every child that has ended, those included that lost their parents and
    /// came to us. How the command ended, where it was among them.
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

    /// Whether signals to our group or terminal reach it without us.
    pub(super) fn shares_group(&self) -> bool {
        !self.leads_group
    }

    /// Whether the command has a handler for the signal. Not known: no.
    pub(super) fn catches(&self, number: i32) -> bool {
        signals::mask_of(&self.pid.to_string(), "SigCgt:") >> (number - 1) & 1 == 1
    }

    /// Sends the command alone a signal. An error: it runs as another user.
    pub(super) fn signal(&self, number: i32) -> nix::Result<()> {
        // Its number may be another's once it has ended.
        if self.has_ended() { Ok(()) } else { signal_to(self.pid, number) }
    }

    /// Notes what is to end with the command. To be called before the signal is sent.
    pub(super) fn gather(&mut self) {
        self.processes.join(self.pid);
    }

    /// Sends the command and all that it has started a signal that asks for the end.
    pub(super) fn end_by(&mut self, number: i32) -> nix::Result<()> {
        if self.leads_group {
            return signal_to(Pid::from_raw(-self.pid.as_raw()), number);
        }
        self.gather();
        let sent = self.signal(number);
        self.processes.signal(number);
        sent
    }

    /// Asks the command and its children to end. Stopped processes are woken to hear it.
    pub(super) fn terminate(&mut self) -> nix::Result<()> {
        let sent = self.end_by(SIGTERM);
        let _ = self.end_by(SIGCONT);
        sent
    }

    pub(super) fn kill(&mut self) -> nix::Result<()> {
        self.end_by(SIGKILL)
    }

    /// Whether anything that was told to end with it is still there after its own end.
    pub(super) fn left_something(&self) -> bool {
        if self.leads_group { group_is_alive(self.pid) } else { self.processes.is_alive() }
    }
}

fn spawn(
    command: &mut Command,
    spec: &JobSpec,
    input: &Option<OwnedFd>,
    leads_group: bool,
) -> io::Result<std::process::Child> {
    command.envs(spec.environment.iter().map(|(name, value)| (name, value)));
    if let Some(input) = input {
        command.stdin(Stdio::from(input.try_clone()?));
    }
    if leads_group {
        command.process_group(0);
    }
    command.spawn()
}
