//! Finds the steps of a shell, meaning its foreground commands. A killed shell leaves its current
//! step running.

use super::protocol::HOLDER_NAME;
use crate::env::{HOLD_FOR, VALUE};
use crate::process::procfs::{self, Stat};
use crate::process::{Kinship, Process, has_procfs, of_session, parent_id, session_id};
use crate::signals::is_in_mask;
use nix::libc::SIGINT;
use std::fs;
use std::os::unix::ffi::OsStringExt as _;

/// How many searches in a row may wait for a process in the middle of `exec`. The limit is for busy
/// strangers that look the same, such as those of another user.
const SEARCHES_FOR_EXEC: u32 = 4;

/// Recognises the foreground commands ("steps") of one shell, even after the shell is killed.
#[derive(Clone)]
pub(super) struct StepFinder {
    session: i32,
    /// The owner token, which steps inherit in their environment.
    token: Vec<u8>,
    /// The start address of the shell's stack. Subshells share it, and ASLR makes it differ in
    /// other processes.
    stack: Option<u64>,
    shell: BackgroundJobSigns,
    /// The child that the shell was waiting for at the last poll. It counts as a step even if its
    /// environment, session or standard input suggest otherwise.
    foreground: Option<Process>,
    /// The steps that the last search found, after the shell was killed.
    found: Vec<Process>,
    /// Those of `found` that may be `&` jobs which have had no CPU time to take on their signs.
    undecided: Vec<Process>,
    /// The searches in a row that found no step.
    empty_searches: u32,
}

/// The signs of an `&` job: a shell starts it with SIGINT ignored and /dev/null as its input.
#[derive(Clone)]
struct BackgroundJobSigns {
    ignores_sigint: bool,
    has_no_input: bool,
}

impl StepFinder {
    /// Must be called while the shell is alive. Returns `None` for an interactive shell.
    pub(super) fn of(shell: Process) -> Option<Self> {
        let session = session_id(shell.pid())?;
        let token = std::env::var_os(VALUE).filter(|token| !token.is_empty())?.into_vec();
        // If `shell` is a subshell, its siblings have the same stack address and may be waiting for
        // this lock. So the address is used only if no process but its own children shares it.
        let is_own = |it: &Process| parent_id(it.pid()) == Some(shell.pid());
        let is_copy = |it: &Process| *it != shell && stack(*it) == stack(shell);
        let is_first = of_session(session).filter(is_copy).all(|it| is_own(&it));
        let stack = if is_first { stack(shell) } else { None };
        let marks = BackgroundJobSigns::of(shell);
        let foreground = None;
        let found = Vec::new();
        let undecided = Vec::new();
        let empty_searches = 0;
        let finder = Self {
            session,
            token,
            stack,
            shell: marks,
            foreground,
            found,
            undecided,
            empty_searches,
        };
        (!is_interactive(shell)).then_some(finder)
    }

    /// If the shell is asleep, records its youngest child as the foreground step.
    pub(super) fn record(&mut self, shell: Process) {
        if !has_procfs() {
            // `ps` does not show the signs of an `&` job, but a step has no younger sibling.
            self.foreground = shell.youngest_listed_child(self.foreground);
            return;
        }
        let was_asleep = is_asleep(shell);
        // The youngest child is last, even as a zombie, so an older `&` job is never taken for it.
        let children = procfs::read(shell.pid(), &format!("task/{}/children", shell.pid()));
        let children = String::from_utf8(children.unwrap_or_default()).unwrap_or_default();
        if was_asleep && is_asleep(shell) {
            let youngest = children.split_whitespace().last().and_then(|pid| pid.parse().ok());
            let is_step = |it: &Process| {
                self.shell.ignores_sigint || !BackgroundJobSigns::of(*it).ignores_sigint
            };
            self.foreground = youngest.and_then(Process::of).filter(is_step);
        }
    }

    /// The steps that are known without a search. Some may have exited.
    pub(super) fn known(&self) -> impl Iterator<Item = Process> {
        self.foreground.into_iter().chain(self.found.iter().copied())
    }

    /// Whether a foreground command still runs. `&` jobs are left out, as they may outlive a shell.
    pub(super) fn has_running(&mut self) -> bool {
        for process in std::mem::take(&mut self.undecided) {
            let may_be_new = self.may_be_new_fork(process);
            if self.is_in_background(process) {
                self.found.retain(|it| *it != process);
            } else if may_be_new {
                self.undecided.push(process);
            }
        }
        // A search would delay the reaction to a loss, so it waits until the known steps are gone.
        if self.known().any(Process::is_alive) {
            return true;
        }
        self.found.clear();
        let mut has_met_exec = false;
        for process in of_session(self.session) {
            let may_be_new = self.may_be_new_fork(process);
            // The second look is for an `exec` that has ended since the first.
            let is_step = self.is_step(process) || {
                has_met_exec |= may_be_in_exec(process) && !is_asleep(process);
                self.is_step(process)
            };
            if is_step {
                self.found.push(process);
                self.undecided.extend(may_be_new.then_some(process));
            }
        }
        self.empty_searches =
            if self.found.is_empty() { self.empty_searches.saturating_add(1) } else { 0 };
        !self.found.is_empty() || has_met_exec && self.empty_searches <= SEARCHES_FOR_EXEC
    }

    /// Whether the process was started by the shell, and has lost its parent. `&` jobs count only
    /// `with_jobs`.
    pub(super) fn kinship(&self, process: Process, with_jobs: bool) -> Kinship {
        let is_work = |it| if with_jobs { self.is_descendant(it) } else { self.is_step(it) };
        if session_id(process.pid()) != Some(self.session) {
            Kinship::Stranger
        } else if is_work(process) {
            let has_parent = parent_id(process.pid()).and_then(Process::of).is_some_and(is_work);
            if has_parent { Kinship::Undecided } else { Kinship::Orphan }
        } else if may_be_in_exec(process) {
            Kinship::Undecided
        } else {
            Kinship::Stranger
        }
    }

    /// A fork of the shell has its signs once it sleeps or runs another program. Ask this before
    /// reading the signs.
    fn may_be_new_fork(&self, process: Process) -> bool {
        self.stack.is_some() && stack(process) == self.stack && !is_asleep(process)
    }

    fn is_step(&self, process: Process) -> bool {
        self.is_descendant(process) && !self.is_in_background(process)
    }

    fn is_descendant(&self, process: Process) -> bool {
        self.stack.is_some() && stack(process) == self.stack || self.has_token(process)
    }

    /// Whether the process has the owner token in its environment, and is not part of redismutex.
    fn has_token(&self, process: Process) -> bool {
        let environment = environment(process);
        let has = |text: &[u8]| environment.windows(text.len()).any(|it| it == text);
        let keeps_a_lock = || {
            let name = procfs::read(process.pid(), "comm").unwrap_or_default();
            [HOLDER_NAME.to_bytes(), b"lock-guardian"].contains(&name.trim_ascii())
        };
        has(&self.token) && !has(HOLD_FOR.as_bytes()) && !keeps_a_lock()
    }

    fn is_in_background(&self, process: Process) -> bool {
        let marks = BackgroundJobSigns::of(process);
        marks.ignores_sigint && !self.shell.ignores_sigint
            || marks.has_no_input && !self.shell.has_no_input
    }
}

impl BackgroundJobSigns {
    fn of(process: Process) -> Self {
        let pid = process.pid();
        let input = fs::read_link(format!("/proc/{pid}/fd/0"));
        Self {
            ignores_sigint: is_in_mask(pid, "SigIgn:", SIGINT),
            has_no_input: input.is_ok_and(|input| input.as_os_str() == "/dev/null"),
        }
    }
}

/// A process in the middle of `exec` shows neither a stack nor an environment.
fn may_be_in_exec(process: Process) -> bool {
    stack(process).is_none() || environment(process).is_empty()
}

fn is_asleep(process: Process) -> bool {
    Stat::of(process.pid()).is_some_and(|stat| stat.state() == "S")
}

fn environment(process: Process) -> Vec<u8> {
    procfs::read(process.pid(), "environ").unwrap_or_default()
}

fn stack(process: Process) -> Option<u64> {
    Stat::of(process.pid())?.stack()
}

/// Whether the shell has no script argument and reads from a terminal.
pub(super) fn is_interactive(shell: Process) -> bool {
    let line = procfs::read(shell.pid(), "cmdline").unwrap_or_default();
    let input = fs::read_link(format!("/proc/{}/fd/0", shell.pid())).unwrap_or_default();
    let mut args = line.split(|byte| *byte == 0).filter(|arg| !arg.is_empty()).skip(1);
    !line.is_empty() && args.all(|arg| arg.starts_with(b"-")) && input.starts_with("/dev/pts")
}
