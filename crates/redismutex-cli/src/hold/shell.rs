//! A shell that `hold` keeps a lock for, and how its work is terminated when the lock is lost.

use super::KILL_AFTER;
use super::steps::{StepFinder, is_interactive};
use crate::process::{Kinship, Orphans, Process, ProcessStat, ProcessTree, now_ticks};
use crate::signals::mask_of;
use nix::libc::{O_NONBLOCK, SIGKILL, SIGTERM};
use nix::unistd::getpgrp;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::parent_id;
use std::sync::{OnceLock, mpsc};
use std::time::{Duration, Instant};

pub(super) const SHELL_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often to look for new commands of a shell that survives SIGTERM after the lock is lost.
const STEP_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long to wait for the background run to report why the lock was lost.
const REASON_TIMEOUT: Duration = Duration::from_secs(2);
const NO_REASON: &str = "redismutex: the lock was lost: a background process of `hold` was killed \
                         or stopped, or the server does not answer\n";

pub(super) struct Shell {
    pub(super) process: Process,
    /// Finds the foreground commands that outlive the shell. `None` for an interactive shell.
    pub(super) steps: Option<StepFinder>,
}

impl Shell {
    pub(super) fn of(pid: i32) -> Option<Self> {
        Process::of(pid).map(|process| Self { process, steps: StepFinder::of(process) })
    }
}

/// Whether the shell is alive, or a foreground command of the killed shell is still running.
pub(super) fn is_running(shell: &mut Shell) -> bool {
    shell.process.is_alive() || shell.steps.as_mut().is_some_and(StepFinder::has_running)
}

/// Terminates all shells after the lock is lost, and their steps, which they would wait for.
pub(super) fn terminate_all(shells: &[Shell]) {
    let alive: Vec<Process> =
        shells.iter().map(|it| it.process).filter(|it| it.is_alive()).collect();
    let is_nested = |shell: &Process| {
        let parent = Process::parent_of(shell.pid());
        let mut ancestors = std::iter::successors(parent, |pid| Process::parent_of(*pid));
        ancestors.any(|pid| alive.iter().any(|it| it.pid() == pid))
    };
    // Nested shells end with their ancestor, which alone is told the reason.
    let outermost: Vec<Process> = alive.iter().copied().filter(|it| !is_nested(it)).collect();
    // Standard error is opened first, because its /proc entry disappears when the shell exits.
    let errors: Vec<fs::File> = outermost.iter().filter_map(|it| standard_error(*it)).collect();
    // An interactive shell shows the reason and stays open. Only its jobs are terminated.
    let (prompts, mut roots): (Vec<_>, Vec<_>) =
        outermost.into_iter().partition(|it| is_interactive(*it));
    let killed = shells.iter().filter(|it| !alive.contains(&it.process));
    roots.extend(killed.filter_map(|it| it.steps.as_ref()).flat_map(StepFinder::known));
    let immune = roots.iter().copied().find(|it| is_immune_to_sigterm(*it));
    let orphans = orphans_of(shells, &alive, &roots);
    // Spare our own process group: if the shell is PID 1, we are among its descendants.
    let mut work = ProcessTree::new(roots, orphans).sparing(getpgrp());
    prompts.iter().for_each(|shell| work.add_children_of(shell.pid()));
    let forward = |errors| std::thread::Builder::new().spawn(move || forward_reason(errors)).ok();
    let reasons: Vec<_> = errors.into_iter().filter_map(forward).collect();
    let kill_at = Instant::now() + KILL_AFTER;
    // Nothing can be done about a shell of another user.
    let _ = work.terminate();
    // SIGTERM cannot end this shell, so terminate each step as the shell starts it.
    while immune.is_some_and(Process::is_alive) {
        std::thread::sleep(STEP_POLL_INTERVAL);
        match Instant::now() < kill_at {
            true => work.signal_new(),
            false => drop(work.signal(&[SIGKILL])),
        }
    }
    work.wait_or_kill(kill_at);
    let deadline = Instant::now() + REASON_TIMEOUT + SHELL_POLL_INTERVAL;
    while !reasons.iter().all(|it| it.is_finished()) && Instant::now() < deadline {
        std::thread::sleep(STEP_POLL_INTERVAL);
    }
}

/// Recognises the orphans of `shells`, which init adopts, since we are not their ancestor.
fn orphans_of(shells: &[Shell], alive: &[Process], roots: &[Process]) -> Orphans {
    let finder = |it: &Shell| Some((it.steps.clone()?, alive.contains(&it.process)));
    let finders: Vec<_> = shells.iter().filter_map(finder).collect();
    let groups: Vec<i32> = roots.iter().filter_map(|it| it.group()).collect();
    let oldest = shells.iter().map(|it| it.process.start_ticks()).min().unwrap_or(0);
    let (began, mut ended) = (now_ticks(), None);
    Orphans::Recognised(Box::new(move |stat: &ProcessStat| {
        // The search begins when the known processes have had their signal. A process that was
        // forked in that time is recognised by its group, whatever its environment.
        let signalling = began..=*ended.get_or_insert_with(now_ticks);
        let started = stat.process.start_ticks();
        if started < oldest {
            return Kinship::Stranger;
        }
        let is_latecomer = signalling.contains(&started) && groups.contains(&stat.group);
        if is_latecomer && Process::of(stat.parent).and_then(Process::group) != Some(stat.group) {
            return Kinship::Orphan;
        }
        let found = finders.iter().map(|(steps, is_alive)| steps.kinship(stat, *is_alive));
        found.chain(is_latecomer.then_some(Kinship::Undecided)).min().unwrap_or(Kinship::Stranger)
    }))
}

/// Opens the shell's standard error without blocking, as a named pipe may have no reader.
fn standard_error(shell: Process) -> Option<fs::File> {
    let path = format!("/proc/{}/fd/2", shell.pid());
    OpenOptions::new().append(true).custom_flags(O_NONBLOCK).open(path).ok()
}

/// Copies the reason for the lost lock to `errors`, a shell's standard error. The reason is read
/// from our standard input, which is the standard error of the background run.
fn forward_reason(mut errors: fs::File) -> io::Result<()> {
    // The line can be read only once, but every shell needs it.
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

/// Whether the shell is a script at PID 1 without a SIGTERM handler: the kernel drops the signal.
fn is_immune_to_sigterm(shell: Process) -> bool {
    shell.pid() == 1 && mask_of("1", "SigCgt:") >> (SIGTERM - 1) & 1 == 0 && !is_interactive(shell)
}

/// The PID of the shell that called `hold`. The short-lived subshell of `$(…)` is skipped. It is
/// recognised by having its parent's command line and our standard output. The subshell of `( … )`
/// has a different output, so it counts as the caller.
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
