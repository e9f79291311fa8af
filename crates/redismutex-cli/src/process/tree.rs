//! Signals a process and all its descendants, for `run`, `once`, `lead` and `hold`.
//!
//! The command shares our process group, so a signal to the group would also hit redismutex and the
//! rest of the pipeline. Processes are therefore signalled one by one, from the roots down, at a
//! cost that does not depend on the rest of the host. A process that was forked meanwhile becomes
//! an orphan when its parent exits, so orphans are looked for afterwards, until none is left.

use super::{ChildLists, POLL_INTERVAL, Process, ProcessStat, has_procfs, numbers_in};
use super::{session_id, signal_to, stat_of};
use nix::libc::{SIGCONT, SIGKILL, SIGTERM};
use nix::unistd::Pid;
use std::collections::{HashSet, VecDeque};
use std::time::{Duration, Instant};

/// This many processes are listed before any of them is signalled. In a tree of that size, what a
/// signal handler starts for its cleanup is never mistaken for the work.
const BATCH_SIZE: usize = 16;
/// Limits one search for orphans, so that a tree which ignores SIGTERM cannot delay its SIGKILL.
const MOST_SEARCH_PASSES: usize = 32;
/// How long to wait for killed processes, which may be stuck in the kernel.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
const KILL_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Where a [`ProcessTree`] finds the descendants whose parent has exited.
pub(crate) enum Orphans {
    /// Nowhere: they are left alone.
    Ignored,
    /// Among our children, since we are a subreaper. Daemons, which leave the session, are spared.
    Adopted,
    /// Among all processes of the host, with this test.
    Recognised(Box<dyn FnMut(&ProcessStat) -> Kinship>),
}

/// Whether a process is an orphan of a [`ProcessTree`]. The closest kinship sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kinship {
    Orphan,
    /// It may turn out to be an orphan, so it is tested again.
    Undecided,
    Stranger,
}

/// Some root processes and their descendants. Without /proc, only the roots.
pub(crate) struct ProcessTree {
    roots: Vec<Process>,
    orphans: Orphans,
    /// A process group that is left alone.
    spared_group: Option<i32>,
    /// The descendants found so far, parents first. Some may have exited.
    members: Vec<Process>,
    /// The PIDs of all descendants ever found. A group or session with such an ID is the tree's.
    member_pids: HashSet<i32>,
    /// The signals that were last sent, which an orphan gets when it is found.
    signals: Vec<i32>,
    /// The processes that have been sent `signals`.
    signalled: HashSet<Process>,
    /// Those of `signalled` that belong to another user.
    refused: HashSet<Process>,
    /// The PIDs that the search for orphans need not read again.
    searched: HashSet<i32>,
}

impl ProcessTree {
    pub(crate) fn new(roots: impl IntoIterator<Item = Process>, orphans: Orphans) -> Self {
        Self {
            roots: roots.into_iter().collect(),
            orphans,
            spared_group: None,
            members: Vec::new(),
            member_pids: HashSet::new(),
            signals: Vec::new(),
            signalled: HashSet::new(),
            refused: HashSet::new(),
            searched: HashSet::new(),
        }
    }

    pub(crate) fn sparing(self, group: Pid) -> Self {
        Self { spared_group: Some(group.as_raw()), ..self }
    }

    /// Adds the children of `parent`, which is itself no part of the tree.
    pub(crate) fn add_children_of(&mut self, parent: i32) {
        let children = ChildLists::default().of(parent);
        self.member_pids.extend(&children);
        self.members.extend(children.into_iter().filter_map(Process::of));
    }

    /// Sends `signals` once to each process. With none, only records the descendants.
    ///
    /// # Errors
    /// `EPERM` if a root belongs to another user. The other processes are still signalled.
    pub(crate) fn signal(&mut self, signals: &[i32]) -> nix::Result<()> {
        self.signals = signals.to_vec();
        self.signalled.clear();
        self.refused.clear();
        self.signal_new();
        let is_refused = self.roots.iter().any(|root| self.refused.contains(root));
        if is_refused { Err(nix::Error::EPERM) } else { Ok(()) }
    }

    /// Sends SIGTERM, and SIGCONT so that stopped processes handle it. Fails as [`Self::signal`].
    pub(crate) fn terminate(&mut self) -> nix::Result<()> {
        self.signal(&[SIGTERM, SIGCONT])
    }

    /// Sends SIGKILL, and returns when no process is left. Fails as [`Self::signal`].
    pub(crate) fn kill(&mut self) -> nix::Result<()> {
        let sent = self.signal(&[SIGKILL]);
        let deadline = Instant::now() + KILL_TIMEOUT;
        // A killed process forks no more, but its last child is found only once it has exited.
        // Without /proc there is nothing to find, and a zombie would count as alive.
        while has_procfs() && self.pursue_while(Self::may_signal) && Instant::now() < deadline {
            std::thread::sleep(KILL_POLL_INTERVAL);
        }
        sent
    }

    /// After [`Self::terminate`], waits for all processes to exit, and kills them at `kill_at`.
    pub(crate) fn wait_or_kill(&mut self, kill_at: Instant) {
        while self.pursue() {
            if Instant::now() >= kill_at {
                // Nothing more can be done about another user's processes.
                let _ = self.kill();
                return;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Sends the last signals to the processes that have not had them, even to the new children of
    /// a process that has.
    pub(crate) fn signal_new(&mut self) {
        let known = self.roots.iter().copied().chain(std::mem::take(&mut self.members));
        let known = known.map(|it| (it.pid, Some(it))).collect();
        self.descend(known);
        self.signal_orphans();
    }

    /// Sends the last signals to new orphans. Returns whether any process may still be running.
    pub(crate) fn pursue(&mut self) -> bool {
        self.pursue_while(|_, _| true)
    }

    fn pursue_while(&mut self, counts: fn(&Self, &Process) -> bool) -> bool {
        while self.members.pop_if(|it| !it.is_alive()).is_some() {}
        // This comes before the search, because a process leaves its orphans as it exits.
        let mut known = self.members.iter().rev().chain(&self.roots);
        let is_alive = known.any(|it| counts(self, it) && it.is_alive());
        self.signal_orphans() || is_alive
    }

    fn may_signal(&self, process: &Process) -> bool {
        !self.refused.contains(process)
    }

    /// Signals the queued processes and their descendants. An entry is a PID, with the process that
    /// it must still belong to if that is known.
    fn descend(&mut self, mut queue: VecDeque<(i32, Option<Process>)>) {
        let (mut lists, mut visited) = (ChildLists::default(), HashSet::new());
        while !queue.is_empty() {
            let mut batch = Vec::new();
            while batch.len() < BATCH_SIZE
                && let Some((pid, expected)) = queue.pop_front()
            {
                let found = Process::of(pid).filter(|it| expected.is_none_or(|known| known == *it));
                let Some(process) = found.filter(|it| !self.spares(*it) && visited.insert(*it))
                else {
                    continue;
                };
                // Children are listed before the signal, because it may make orphans of them.
                queue.extend(lists.of(pid).into_iter().map(|child| (child, None)));
                batch.push(process);
            }
            batch.into_iter().for_each(|process| self.send(process));
        }
    }

    fn spares(&self, process: Process) -> bool {
        self.spared_group.is_some() && process.group() == self.spared_group
    }

    fn send(&mut self, process: Process) {
        if !self.roots.contains(&process) {
            self.members.push(process);
            self.member_pids.insert(process.pid);
        }
        let refuses = |number: &i32| signal_to(Pid::from_raw(process.pid), *number).is_err();
        if self.signalled.insert(process) && self.signals.iter().any(refuses) {
            self.refused.insert(process);
        }
    }

    /// Signals the orphans and their descendants. Returns whether there were any, or may be more.
    fn signal_orphans(&mut self) -> bool {
        let known = self.signalled.len();
        let is_complete = (0..MOST_SEARCH_PASSES).any(|_| self.search());
        !is_complete || self.signalled.len() > known
    }

    /// Looks at each new candidate once. Returns whether none of them can have forked meanwhile.
    fn search(&mut self) -> bool {
        let candidates: Vec<i32> = match self.orphans {
            Orphans::Ignored => Vec::new(),
            Orphans::Adopted => ChildLists::default().of(std::process::id().cast_signed()),
            Orphans::Recognised(_) => numbers_in("/proc").collect(),
        };
        // PIDs that are gone are forgotten, because they will be reused.
        let searched = std::mem::take(&mut self.searched);
        let mut is_complete = true;
        // The youngest come first, because a process that forks and exits is soon gone.
        for pid in candidates.into_iter().rev() {
            if !searched.contains(&pid) {
                match stat_of(pid).map(|stat| (stat.process, self.kinship(&stat))) {
                    Some((_, Kinship::Undecided)) => continue,
                    Some((_, Kinship::Stranger)) => {}
                    Some((process, Kinship::Orphan)) if self.signalled.contains(&process) => {}
                    Some((process, Kinship::Orphan)) => {
                        self.descend([(pid, Some(process))].into());
                        is_complete = false;
                    }
                    // It has exited, and may have left a child that is not among the candidates.
                    None => is_complete = false,
                }
            }
            self.searched.insert(pid);
        }
        is_complete
    }

    fn kinship(&mut self, stat: &ProcessStat) -> Kinship {
        let is_in_known_group =
            [stat.group, stat.session].iter().any(|it| self.member_pids.contains(it));
        match &mut self.orphans {
            Orphans::Adopted if is_in_known_group => Kinship::Orphan,
            Orphans::Adopted if session_id(0) == Some(Pid::from_raw(stat.session)) => {
                Kinship::Orphan
            }
            Orphans::Adopted | Orphans::Ignored => Kinship::Stranger,
            Orphans::Recognised(recognise) => match Process::of(stat.parent) {
                Some(parent) if self.signalled.contains(&parent) => Kinship::Undecided,
                Some(parent) if is_in_known_group && parent.group() == Some(stat.group) => {
                    Kinship::Undecided
                }
                _ if is_in_known_group => Kinship::Orphan,
                _ => recognise(stat),
            },
        }
    }
}
