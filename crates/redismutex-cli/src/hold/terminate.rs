//! Terminates the shells and their work when the lock is lost.

use super::notice::LossNotice;
use super::pid_one::{self, is_immune_to_sigterm};
use super::protocol::DEADLINE_SIGNAL;
use super::shell::{SHELL_POLL_INTERVAL, Shell};
use super::steps::{StepFinder, is_interactive};
use crate::process::{self, Handle, Kinship, Orphans, Process, ProcessTree, group_id, now_ticks};
use crate::report::refusal_sentence;
use crate::signals::Signals;
use nix::unistd::getpgrp;
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// When the lock is lost, KILL follows TERM after this time, or earlier at [`DEADLINE_SIGNAL`].
pub(super) const KILL_AFTER: Duration = Duration::from_secs(5);
/// How often to look for new commands of a shell that survives SIGTERM after the lock is lost.
const STEP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Terminates all shells after the lock is lost, and their steps, which they would wait for.
/// `pending` is what the caller has last read from `signals`.
pub(super) fn terminate_all(shells: &[Shell], signals: &Signals, mut pending: Vec<i32>) {
    let alive: Vec<Process> =
        shells.iter().filter(|it| it.is_alive()).map(|it| it.process).collect();
    let is_nested = |shell: &Process| {
        let parent = process::parent_id(shell.pid());
        let mut ancestors = std::iter::successors(parent, |pid| process::parent_id(*pid));
        ancestors.any(|pid| alive.iter().any(|it| it.pid() == pid))
    };
    // Nested shells end with their ancestor, which alone is told the reason.
    let outermost: Vec<Process> = alive.iter().copied().filter(|it| !is_nested(it)).collect();
    // Standard error is opened first, because its /proc entry disappears when the shell exits.
    let told = shells.iter().filter(|it| outermost.contains(&it.process));
    let mut notice = LossNotice::new(told.filter_map(Shell::open_errors).collect());
    // An interactive shell shows the reason and keeps running. Only its jobs are terminated.
    let (prompts, mut roots): (Vec<_>, Vec<_>) =
        outermost.into_iter().partition(|it| is_interactive(*it));
    let killed = shells.iter().filter(|it| !alive.contains(&it.process));
    roots.extend(killed.filter_map(|it| it.steps.as_ref()).flat_map(StepFinder::known));
    let immune = roots.iter().copied().find(|it| is_immune_to_sigterm(*it));
    let orphans = orphans_of(shells, &alive, &roots);
    // Spare our own process group: if the shell is PID 1, we are among its descendants.
    let mut work =
        ProcessTree::new(roots.into_iter().map(Handle::open), orphans).sparing(getpgrp().as_raw());
    prompts.iter().for_each(|shell| work.add_children_of(shell.pid()));
    let mut kill_at = Instant::now() + KILL_AFTER;
    // The trap must be pending before the current step ends, or the next one would start.
    if immune.is_some() && !pid_one::end_script() {
        notice.add(std::iter::once(pid_one::RUNS_ON.to_owned()));
    }
    work.terminate();
    notice.add(work.hidden().iter().map(|pid| {
        format!(
            "/proc hides process {pid}, so its children might keep running; hint: use \
              `redismutex run`"
        )
    }));
    loop {
        // SIGTERM cannot end this shell, so terminate each step as the shell starts it.
        if immune.is_some_and(Process::is_alive) {
            work.signal_new();
        }
        if pending.contains(&(DEADLINE_SIGNAL as i32)) {
            kill_at = Instant::now();
        }
        let is_killed = Instant::now() >= kill_at;
        // A process that refuses the signals is awaited too, which keeps a lock that is not lost.
        let runs_on = work.pursue_or_kill(kill_at);
        notice.add(work.take_refusals().iter().map(refusal_sentence));
        if notice.write() && !runs_on {
            return;
        }
        let is_slow = is_killed && immune.is_none();
        std::thread::sleep(if is_slow { SHELL_POLL_INTERVAL } else { STEP_POLL_INTERVAL });
        pending = signals.pending();
    }
}

/// Recognises the orphans of `shells`, which init adopts, since we are not their ancestor.
fn orphans_of(shells: &[Shell], alive: &[Process], roots: &[Process]) -> Orphans {
    let finder = |it: &Shell| Some((it.steps.clone()?, alive.contains(&it.process)));
    let finders: Vec<_> = shells.iter().filter_map(finder).collect();
    let groups: Vec<i32> = roots.iter().filter_map(|it| group_id(it.pid())).collect();
    let oldest = shells.iter().map(|it| it.process.start_ticks().unwrap_or(0)).min().unwrap_or(0);
    let began = now_ticks();
    let mut ended = None;
    let mut kinship_of = move |process: Process, strangers: &HashSet<Process>| {
        // The search begins when the known processes have had their signal. A process that was
        // forked in that time is recognised by its group, whatever its environment.
        let signalling = began..=*ended.get_or_insert_with(now_ticks);
        let Some(started) = process.start_ticks().filter(|started| *started >= oldest) else {
            return Kinship::Stranger;
        };
        let group = group_id(process.pid());
        let is_latecomer =
            signalling.contains(&started) && group.is_some_and(|it| groups.contains(&it));
        let parent = process::parent_id(process.pid()).filter(|parent| *parent > 0);
        if is_latecomer && parent.and_then(group_id) != group {
            return Kinship::Orphan;
        }
        // Other scripts may share the group, and their children must not wait to become orphans.
        let has_other_owner =
            parent.and_then(Process::of).is_some_and(|it| strangers.contains(&it));
        let may_become_orphan = is_latecomer && !has_other_owner;
        let found = finders.iter().map(|(steps, is_alive)| steps.kinship(process, *is_alive));
        let found = found.chain(may_become_orphan.then_some(Kinship::Undecided));
        found.min().unwrap_or(Kinship::Stranger)
    };
    let mut strangers = HashSet::new();
    Orphans::Recognised(Box::new(move |process| {
        let kinship = kinship_of(process, &strangers);
        if kinship == Kinship::Stranger {
            strangers.insert(process);
        }
        kinship
    }))
}
