//! A process that is kept for a later signal, and the report of a signal that it has refused.

use super::{Process, exists, linux, own_id, procfs, ps};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Resource, WaitId, WaitIdOptions, getrlimit, waitid};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::process::{Command, Stdio};

/// Linux's `PID_MAX_LIMIT`. Probing every PID takes a second, so a search ends some way after the
/// last child that it has found. A later one is found when that child has been reaped.
const PID_LIMIT: i32 = 1 << 22;
const PROBES_AFTER_CHILD: i32 = 1 << 15;

/// Refers to one process, even after its PID has been reused.
pub(crate) struct Handle {
    pid: i32,
    identity: Identity,
}

enum Identity {
    /// Our own child keeps its PID until we reap it.
    Child,
    /// Unlike a start time, a pidfd also works for a process that /proc hides.
    Pidfd(OwnedFd),
    StartTime(Process),
}

impl Handle {
    /// Our own child. Drop the handle when the child has been reaped.
    pub(crate) fn child(pid: i32) -> Self {
        Self { pid, identity: Identity::Child }
    }

    pub(crate) fn open(process: Process) -> Self {
        // The pidfd refers to `process` only if that still has its PID afterwards.
        let identity = match pidfd(process.pid) {
            Some(pidfd) if process.is_alive() => Identity::Pidfd(pidfd),
            _ => Identity::StartTime(process),
        };
        Self { pid: process.pid, identity }
    }

    pub(crate) fn pid(&self) -> i32 {
        self.pid
    }

    pub(super) fn is_child(&self) -> bool {
        matches!(self.identity, Identity::Child)
    }

    pub(crate) fn is_alive(&self) -> bool {
        match &self.identity {
            Identity::Child => is_child_alive(self.pid) == Some(true),
            Identity::Pidfd(pidfd) => !has_exited(pidfd),
            Identity::StartTime(process) => process.is_alive(),
        }
    }

    /// Sends the signal `number`, unless the process has exited.
    pub(crate) fn signal(&self, number: i32) -> Result<(), Refusal> {
        if self.is_alive() { send(self.pid, number) } else { Ok(()) }
    }
}

/// `None` unless `pid` is our child. With 0, any child counts.
fn is_child_alive(pid: i32) -> Option<bool> {
    let id = rustix::process::Pid::from_raw(pid).map_or(WaitId::All, WaitId::Pid);
    let only_look = WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    let status = waitid(id, WaitIdOptions::EXITED | only_look).ok()?;
    // macOS may report a stopped child although only exits are asked for.
    Some(status.is_none_or(|it| it.stopped() || it.continued()))
}

/// Our living children on a host without /proc, by asking `waitid` about one PID after another.
/// The iterator is lazy, so that the signal to a child does not wait for the rest of the search.
pub(super) fn probe_children() -> impl Iterator<Item = i32> {
    let mut left = if is_child_alive(0).is_some() { PID_LIMIT } else { 0 };
    let mut pids = (own_id() + 1..PID_LIMIT).chain(1..own_id());
    std::iter::from_fn(move || {
        while left > 0
            && let Some(pid) = pids.next()
        {
            left -= 1;
            if let Some(is_alive) = is_child_alive(pid) {
                left = PROBES_AFTER_CHILD;
                if is_alive {
                    return Some(pid);
                }
            }
        }
        None
    })
}

/// Asks a pidfd, because `kill` takes a zombie for a living process.
pub(super) fn is_zombie(pid: i32) -> bool {
    pidfd(pid).is_some_and(|pidfd| has_exited(&pidfd))
}

fn has_exited(pidfd: &OwnedFd) -> bool {
    poll(&mut [PollFd::new(pidfd, PollFlags::IN)], Some(&Timespec::default())) == Ok(1)
}

fn pidfd(pid: i32) -> Option<OwnedFd> {
    let pidfd = linux::pidfd(rustix::process::Pid::from_raw(pid)?)?;
    // A wide tree must leave descriptors for reading /proc.
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    (u64::from(pidfd.as_raw_fd().unsigned_abs()) < limit / 2).then_some(pidfd)
}

/// A signal that `kill` has refused to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) signal: i32,
    pub(crate) error: Errno,
    /// Negative for a process group.
    pub(crate) pid: i32,
    /// Empty if /proc does not show the process.
    pub(crate) name: String,
}

impl Refusal {
    fn new(pid: i32, signal: i32, error: Errno) -> Self {
        let name = procfs::read(pid, "comm").unwrap_or_default();
        Self { signal, error, pid, name: String::from_utf8_lossy(name.trim_ascii()).into_owned() }
    }

    /// Whether the process group has ended: macOS answers `EPERM` for a group of zombies too.
    /// This may run `ps`, so no signal should wait for it.
    pub(super) fn is_of_ended_group(&self) -> bool {
        let may_be_zombies = !cfg!(has_linux_calls) && self.pid < 0 && self.error == Errno::EPERM;
        may_be_zombies && (ps::has_only_zombies(-self.pid) || !exists(self.pid))
    }
}

/// Sends any signal to a process or, with a negative `pid`, a group. An exited one is no error.
pub(super) fn send(pid: i32, number: i32) -> Result<(), Refusal> {
    let Ok(signal) = Signal::try_from(number) else {
        check(pid, number)?;
        // nix and rustix have no safe way to send a real-time signal, but the shell's `kill` has.
        let script = format!("kill -{number} {pid} 2>/dev/null");
        let shell = Command::new("/bin/sh").args(["-c", &script]).stdin(Stdio::null()).status();
        let errno = |error: std::io::Error| Errno::from_raw(error.raw_os_error().unwrap_or(0));
        return shell.map(drop).map_err(|error| Refusal::new(pid, number, errno(error)));
    };
    judge(pid, number, kill(Pid::from_raw(pid), signal))
}

/// Whether the signal `number` may be sent. Sends nothing.
pub(crate) fn check(pid: i32, number: i32) -> Result<(), Refusal> {
    judge(pid, number, kill(Pid::from_raw(pid), None))
}

fn judge(pid: i32, number: i32, sent: nix::Result<()>) -> Result<(), Refusal> {
    match sent {
        Ok(()) | Err(Errno::ESRCH) => Ok(()),
        Err(error) => Err(Refusal::new(pid, number, error)),
    }
}
