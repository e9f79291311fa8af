//! Processes as /proc shows them. [`ProcessTree`] signals a process with its descendants.

mod tree;

pub(crate) use tree::{Kinship, Orphans, ProcessTree};

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpgid, getsid};
use std::collections::HashMap;
use std::fs;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

/// The unit of the start time in /proc/PID/stat (`USER_HZ` is 100).
const TICK_NS: u64 = 10_000_000;
/// How often to check whether signalled processes have exited.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A PID and its start time, which together identify a process even if the PID is reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Process {
    pid: i32,
    start_time: u64,
}

impl Process {
    /// `None` if no process with this PID is running.
    pub(crate) fn of(pid: i32) -> Option<Self> {
        if has_procfs() {
            return stat_of(pid).map(|stats| stats.process);
        }
        let is_there = kill(Pid::from_raw(pid), None) != Err(nix::Error::ESRCH);
        is_there.then_some(Self { pid, start_time: 0 })
    }

    pub(crate) fn pid(self) -> i32 {
        self.pid
    }

    /// When the process started, on the clock of [`now_ticks`].
    pub(crate) fn start_ticks(self) -> u64 {
        self.start_time
    }

    pub(crate) fn group(self) -> Option<i32> {
        getpgid(Some(Pid::from_raw(self.pid))).ok().map(Pid::as_raw)
    }

    pub(crate) fn parent_of(pid: i32) -> Option<i32> {
        stat_of(pid).map(|stats| stats.parent)
    }

    pub(crate) fn is_alive(self) -> bool {
        Self::of(self.pid) == Some(self)
    }
}

/// The fields of /proc/PID/stat that place a process in the process tree.
pub(crate) struct ProcessStat {
    pub(crate) process: Process,
    pub(crate) parent: i32,
    pub(crate) group: i32,
    pub(crate) session: i32,
}

pub(crate) fn has_procfs() -> bool {
    static HAS_PROCFS: LazyLock<bool> =
        LazyLock::new(|| fs::exists("/proc/self/stat").unwrap_or(false));
    *HAS_PROCFS
}

/// The time since boot, in the unit of [`Process::start_ticks`].
pub(crate) fn now_ticks() -> u64 {
    redismutex::clock::now().0 / TICK_NS
}

/// Whether the process is stopped, as by SIGSTOP. `false` without /proc.
pub(crate) fn is_stopped(pid: i32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['T', 't']))
}

/// Lists the children of processes, from /proc/PID/task/TID/children.
#[derive(Default)]
struct ChildLists {
    /// For a kernel without `CONFIG_PROC_CHILDREN`: all children by parent, read on first use.
    by_parent: Option<HashMap<i32, Vec<i32>>>,
}

impl ChildLists {
    fn of(&mut self, parent: i32) -> Vec<i32> {
        static HAS_LISTS: LazyLock<bool> =
            LazyLock::new(|| fs::exists("/proc/thread-self/children").unwrap_or(false));
        if !*HAS_LISTS {
            let by_parent = self.by_parent.get_or_insert_with(|| {
                let mut by_parent = HashMap::<_, Vec<_>>::new();
                all().for_each(|it| by_parent.entry(it.parent).or_default().push(it.process.pid));
                by_parent
            });
            return by_parent.remove(&parent).unwrap_or_default();
        }
        // Each thread has its own children.
        let threads = format!("/proc/{parent}/task");
        let read = |thread| fs::read_to_string(format!("{threads}/{thread}/children")).ok();
        let lists: String = numbers_in(&threads).filter_map(read).collect();
        lists.split_whitespace().filter_map(|pid| pid.parse().ok()).collect()
    }
}

/// The entries of `directory` whose names are numbers, such as the PIDs in /proc.
pub(crate) fn numbers_in(directory: &str) -> impl Iterator<Item = i32> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn all() -> impl Iterator<Item = ProcessStat> {
    numbers_in("/proc").filter_map(stat_of)
}

pub(crate) fn session_id(pid: i32) -> Option<Pid> {
    getsid(Some(Pid::from_raw(pid))).ok()
}

pub(crate) fn of_session(session: Pid) -> impl Iterator<Item = Process> {
    all().filter(move |it| it.session == session.as_raw()).map(|it| it.process)
}

fn stat_of(pid: i32) -> Option<ProcessStat> {
    parse(pid, &fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// Parses /proc/PID/stat; `None` for a zombie. The fields start after the last `)`, because the
/// program name may itself contain one.
fn parse(pid: i32, stat: &str) -> Option<ProcessStat> {
    let (_, rest) = stat.rsplit_once(") ")?;
    let fields: Vec<_> = rest.split(' ').collect();
    let number = |at: usize| fields.get(at)?.parse().ok();
    let (parent, group, session) = (number(1)?, number(2)?, number(3)?);
    let start_time = fields.get(19)?.parse().ok()?;
    let has_ended = matches!(*fields.first()?, "Z" | "X");
    let process = Process { pid, start_time };
    (!has_ended).then_some(ProcessStat { process, parent, group, session })
}

/// Sends any signal, including real-time signals. A process that has exited is not an error.
pub(crate) fn signal_to(to: Pid, number: i32) -> nix::Result<()> {
    let sent = match Signal::try_from(number) {
        Ok(signal) => kill(to, signal),
        // nix and rustix have no safe way to send a real-time signal, but the shell's `kill` has.
        Err(_) => {
            let script = format!("kill -{number} {to} 2>/dev/null");
            let _ = Command::new("/bin/sh").args(["-c", &script]).stdin(Stdio::null()).status();
            Ok(())
        }
    };
    match sent {
        Err(nix::Error::ESRCH) => Ok(()),
        sent => sent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAT: &str = "7 (a) b) S 3 7 7 0 -1 0 0 0 0 0 1 2 3 4 20 0 1 0 987 0 0\n";

    #[test]
    fn a_name_with_brackets_confuses_nobody() {
        let stats = parse(7, STAT).unwrap();
        assert_eq!((stats.process, stats.parent), (Process { pid: 7, start_time: 987 }, 3));
        assert!(parse(7, &STAT.replace(" S ", " Z ")).is_none());
        assert!(parse(7, "").is_none());
    }
}
