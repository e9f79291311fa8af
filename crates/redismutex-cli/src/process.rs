//! Everything that a command has started, found by who is whose parent.
//!
//! The command shares our process group, and a signal to the group would hit its neighbours in the
//! pipeline and ourselves. So what is to end with it is looked up one by one. What lost its parent
//! became the guardian's child. A process that has also left the session, as daemons do, is not
//! meant.

use nix::libc::{SIGCONT, SIGKILL, SIGSTOP, SIGTERM};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// How often to look whether processes that were told to end have ended.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A process, and when it began: numbers are used again, the pair is not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pid: i32,
    start_time: u64,
}

impl Process {
    /// The running process with this number.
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

    pub(crate) fn parent_of(pid: i32) -> Option<i32> {
        stat_of(pid).map(|stats| stats.parent)
    }

    pub(crate) fn is_alive(self) -> bool {
        Self::of(self.pid) == Some(self)
    }
}

/// What the system tells of a running process.
pub(crate) struct ProcessStat {
    process: Process,
    parent: i32,
    group: i32,
    session: i32,
}

/// Whether the system lists the processes.
pub(crate) fn has_procfs() -> bool {
    fs::exists("/proc/self/stat").unwrap_or(false)
}

/// Whether a process was stopped, as by SIGSTOP. Not known: no.
pub(crate) fn is_stopped(pid: i32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['T', 't']))
}

/// What the command had started when it was looked up. Empty where the system does not tell.
#[derive(Debug, Default)]
pub(crate) struct ProcessSet(Vec<Process>);

impl ProcessSet {
    /// These processes alone.
    pub(crate) fn of(roots: impl IntoIterator<Item = Process>) -> Self {
        Self(roots.into_iter().collect())
    }

    /// Adds what descends from `root` now, `root` itself not among them, and what did before it
    /// lost its parents.
    pub(crate) fn join(&mut self, root: Pid) {
        let us = std::process::id().cast_signed();
        let stats = all();
        let session = stats.iter().find(|it| it.process.pid == us).map(|it| it.session);
        let is_orphan = |it: &&ProcessStat| it.parent == us && Some(it.session) == session;
        let orphans = stats.iter().filter(is_orphan).map(|it| it.process);
        let orphans: Vec<Process> = orphans.filter(|it| it.pid != root.as_raw()).collect();
        let roots = orphans.iter().map(|process| process.pid).chain([root.as_raw()]).collect();
        self.add(&stats, orphans, roots);
    }

    /// Adds what descends from its members now, but nothing of the process group `others`.
    pub(crate) fn grow(&mut self, others: Option<Pid>) {
        let others = others.map(Pid::as_raw);
        let stats: Vec<ProcessStat> =
            all().into_iter().filter(|it| Some(it.group) != others).collect();
        self.add(&stats, Vec::new(), Vec::new());
    }

    /// Adds what members of this process group started just before their end, and after `before`.
    /// It has lost its parent by now, and has another, which is not of the group.
    pub(crate) fn adopt(&mut self, group: Pid, before: &[ProcessStat]) {
        let (group, stats) = (group.as_raw(), all());
        let is_of_group = |pid| stats.iter().any(|it| it.process.pid == pid && it.group == group);
        let is_new = |it: &ProcessStat| before.iter().all(|old| old.process != it.process);
        let orphans = stats.iter().filter(|it| it.group == group && is_new(it));
        let orphans = orphans.filter(|it| !is_of_group(it.parent)).map(|it| it.process);
        let orphans: Vec<Process> = orphans.collect();
        let roots = orphans.iter().map(|process| process.pid).collect();
        self.add(&stats, orphans, roots);
    }

    /// Tells those to end that `stat_of` adds.
    pub(crate) fn end_joined(&mut self, discover: impl Fn(&mut Self)) {
        let known = self.0.len();
        discover(self);
        Self(self.0[known..].to_vec()).signal(SIGTERM);
    }

    /// Sends all that descends from its members a signal, and them. They are stopped meanwhile, so
    /// that they start nothing that is missed.
    pub(crate) fn signal_all(&mut self, number: i32) {
        self.signal(SIGSTOP);
        self.grow(None);
        self.signal(number);
        self.signal(SIGCONT);
    }

    /// Takes one out again.
    pub(crate) fn remove(&mut self, process: Process) {
        self.0.retain(|it| *it != process);
    }

    /// Adds `found`, and what descends from `roots` and from its members.
    fn add(&mut self, stats: &[ProcessStat], mut found: Vec<Process>, mut roots: Vec<i32>) {
        roots.extend(self.alive().map(|process| process.pid));
        while let Some(parent) = roots.pop() {
            let children = stats.iter().filter(|it| it.parent == parent).map(|it| it.process);
            let children: Vec<Process> = children.collect();
            roots.extend(children.iter().map(|process| process.pid));
            found.extend(children);
        }
        for process in found {
            if !self.0.contains(&process) {
                self.0.push(process);
            }
        }
    }

    /// Has all of it end: by TERM, and after `kill_after` by KILL. `stat_of` adds what has joined it,
    /// and `adopt` what was started just before the TERM.
    pub(crate) fn end(
        mut self,
        kill_after: Duration,
        discover: impl Fn(&mut Self),
        adopt: impl Fn(&mut Self),
    ) {
        discover(&mut self);
        self.signal(SIGTERM);
        self.signal(SIGCONT);
        self.end_joined(adopt);
        let kill_at = Instant::now() + kill_after;
        while self.is_alive() && Instant::now() < kill_at {
            std::thread::sleep(POLL_INTERVAL);
        }
        discover(&mut self);
        self.signal(SIGKILL);
    }

    pub(crate) fn signal(&self, number: i32) {
        for process in self.alive() {
            // What has ended meanwhile needs no signal.
            let _ = signal_to(Pid::from_raw(process.pid), number);
        }
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.alive().next().is_some()
    }

    fn alive(&self) -> impl Iterator<Item = &Process> {
        self.0.iter().filter(|process| process.is_alive())
    }
}

/// Whether anything of a process group is still there, where the system does not list processes.
pub(crate) fn group_is_alive(group: Pid) -> bool {
    killpg(group, None).is_ok()
}

/// Every running process.
pub(crate) fn all() -> Vec<ProcessStat> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    numbers.filter_map(stat_of).collect()
}

/// Every running process of a session.
pub(crate) fn of_session(session: Pid) -> impl Iterator<Item = Process> {
    all().into_iter().filter(move |it| it.session == session.as_raw()).map(|it| it.process)
}

/// What a process is; `None` where it has ended.
fn stat_of(pid: i32) -> Option<ProcessStat> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    parse(pid, &stat)
}

/// The name of the program stands in brackets and may hold anything, brackets included.
fn parse(pid: i32, stat: &str) -> Option<ProcessStat> {
    let (_, rest) = stat.rsplit_once(") ")?;
    let words: Vec<_> = rest.split(' ').collect();
    let number = |at: usize| words.get(at)?.parse().ok();
    let (parent, group, session) = (number(1)?, number(2)?, number(3)?);
    let start_time = words.get(19)?.parse().ok()?;
    let has_ended = matches!(*words.first()?, "Z" | "X");
    (!has_ended).then_some(ProcessStat {
        process: Process { pid, start_time },
        parent,
        group,
        session,
    })
}

/// Sends a signal of any number. What has ended needs none.
pub(crate) fn signal_to(to: Pid, number: i32) -> nix::Result<()> {
    let sent = match Signal::try_from(number) {
        Ok(signal) => kill(to, signal),
        // The safe libraries have no names for real-time signals; every shell has numbers.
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
