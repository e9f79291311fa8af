//! Identifies processes and signals them. [`ProcessTree`] signals a process with its descendants.
//!
//! A process counts as alive until the kernel says otherwise: by `wait`, a pidfd, `ESRCH`, or a
//! readable entry in /proc or `ps` that shows a zombie or another start time.

mod discovery;
pub(crate) mod fetches;
mod handle;
pub(crate) mod linux;
pub(crate) mod procfs;
pub(crate) mod ps;
mod tree;

pub(crate) use handle::{Handle, Refusal, check as check_signal};
pub(crate) use procfs::has_procfs;
pub(crate) use tree::{Kinship, Orphans, ProcessTree};

use jiff::civil::DateTime;
use nix::sys::signal::kill;
use nix::unistd::{Pid, getpgid, getsid};
use procfs::Stat;
use std::time::Duration;

/// The unit of the start time in /proc/PID/stat (`USER_HZ` is 100).
const TICK_NS: u64 = 10_000_000;
/// How often to check whether signalled processes have exited.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A PID and its start time, which together identify a process even if the PID is reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Process {
    pid: i32,
    /// `None` if /proc does not show the process.
    start_ticks: Option<u64>,
    /// The start time from `ps`, where /proc is missing.
    listed_start: Option<DateTime>,
}

impl Process {
    /// `None` if no process with this PID is running.
    pub(crate) fn of(pid: i32) -> Option<Self> {
        match Stat::of(pid) {
            Some(stat) => (!stat.has_ended()).then(|| Self {
                pid,
                start_ticks: stat.start_ticks(),
                listed_start: None,
            }),
            None => {
                let entry = ps::latest().and_then(|listing| listing.get(pid));
                let is_zombie = || entry.is_some_and(|it| it.is_zombie) || handle::is_zombie(pid);
                let is_running = pid > 0 && exists(pid) && !is_zombie();
                let listed_start = entry.map(|it| it.started);
                is_running.then_some(Self { pid, start_ticks: None, listed_start })
            }
        }
    }

    pub(crate) fn pid(self) -> i32 {
        self.pid
    }

    /// When the process started, on the clock of [`now_ticks`].
    pub(crate) fn start_ticks(self) -> Option<u64> {
        self.start_ticks
    }

    pub(crate) fn is_alive(self) -> bool {
        Self::of(self.pid).is_some_and(|now| {
            self.start_ticks.zip(now.start_ticks).is_none_or(|(a, b)| a == b)
                && self.listed_start.zip(now.listed_start).is_none_or(|(a, b)| a == b)
        })
    }

    /// The youngest of `earlier` and the children that `ps` has last listed. It may have exited.
    pub(crate) fn youngest_listed_child(self, earlier: Option<Self>) -> Option<Self> {
        let listing = ps::latest();
        let children = listing.iter().flat_map(|it| it.children(self.pid));
        let children = children.map(|it| Self {
            pid: it.pid,
            start_ticks: None,
            listed_start: Some(it.started),
        });
        children.chain(earlier).max_by_key(|it| (it.listed_start, it.pid))
    }
}

/// Whether /proc or `ps` shows the children of a process.
pub(crate) fn can_list_children() -> bool {
    has_procfs() || ps::refresh()
}

/// Whether a process, or for a negative `pid` a process group, exists. It may be a zombie.
fn exists(pid: i32) -> bool {
    kill(Pid::from_raw(pid), None) != Err(nix::Error::ESRCH)
}

/// The time since boot, in the unit of [`Process::start_ticks`].
pub(crate) fn now_ticks() -> u64 {
    redismutex::clock::now().0 / TICK_NS
}

/// Whether the process is stopped, as by SIGSTOP. `false` without /proc.
pub(crate) fn is_stopped(pid: i32) -> bool {
    Stat::of(pid).is_some_and(|stat| matches!(stat.state(), "T" | "t"))
}

/// Whether this process has a controlling terminal.
pub(crate) fn has_terminal() -> bool {
    std::fs::File::open("/dev/tty").is_ok()
}

pub(crate) fn own_id() -> i32 {
    std::process::id().cast_signed()
}

pub(crate) fn parent_id(pid: i32) -> Option<i32> {
    Stat::of(pid)?.parent()
}

pub(crate) fn group_id(pid: i32) -> Option<i32> {
    getpgid(Some(Pid::from_raw(pid))).ok().map(Pid::as_raw)
}

pub(crate) fn session_id(pid: i32) -> Option<i32> {
    getsid(Some(Pid::from_raw(pid))).ok().map(Pid::as_raw)
}

pub(crate) fn of_session(session: i32) -> impl Iterator<Item = Process> {
    procfs::pids().filter(move |pid| session_id(*pid) == Some(session)).filter_map(Process::of)
}
