//! Reads, checks and summarises the workers' logs.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use super::checker::check::check;
use super::checker::event::{Event, EventKind};
use super::checker::report::Report;
use super::style::{OutputStyle, duration, processes};
use crate::run::{Result, read_text};

/// One acquisition. Times are `CLOCK_MONOTONIC` in nanoseconds, comparable between processes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hold {
    /// The worker's index, from 0.
    pub(crate) worker: usize,
    /// When `acquire` was called.
    pub(crate) waiting: u64,
    /// When `acquire` returned.
    pub(crate) acquired: u64,
    /// When `release` was called, which is the end of the critical section.
    pub(crate) releasing: u64,
    /// When `release` returned.
    pub(crate) released: u64,
    pub(crate) fence: Option<u64>,
}

/// All acquisitions of all workers, ordered by start time. Never empty.
pub(crate) struct History {
    pub(crate) workers: usize,
    /// How many workers may hold the lock at a time.
    pub(crate) limit: usize,
    pub(crate) holds: Vec<Hold>,
    /// The start time of the failover, if there was one.
    pub(crate) failover: Option<u64>,
}

/// The timeline shortens the failover pause to the length of this many average holds.
const HOLDS_PER_PAUSE: u64 = 4;
/// The average for [`HOLDS_PER_PAUSE`] is taken over this many holds before the failover.
const AVERAGED_HOLDS: usize = 16;
/// The search for a gap assumes that a hold outlasts at most this many later ones.
const LONGEST_OVERLAP: usize = 256;

impl History {
    pub(crate) fn read(files: &[PathBuf]) -> Result<Self> {
        let mut holds = Vec::new();
        for (worker, file) in files.iter().enumerate() {
            holds.extend(read_file(worker, file)?);
        }
        if holds.is_empty() {
            return Err("no worker acquired the lock".to_owned());
        }
        Ok(Self::new(files.len(), holds))
    }

    pub(crate) fn new(workers: usize, mut holds: Vec<Hold>) -> Self {
        holds.sort_by_key(|hold| hold.acquired);
        Self { workers, limit: 1, holds, failover: None }
    }

    /// The index of the first hold after the failover pause. The pause is taken to be the longest
    /// gap between two holds since the failover began.
    pub(crate) fn first_after_failover(&self) -> Option<usize> {
        let begin = self.failover?;
        let after = (1..self.holds.len()).filter(|at| self.holds[*at].acquired >= begin);
        after.max_by_key(|at| self.gap_before(*at))
    }

    /// How long the lock was free before the hold with the index `at`.
    pub(crate) fn gap_before(&self, at: usize) -> u64 {
        self.holds[at].acquired.saturating_sub(self.last_release_before(at))
    }

    /// When the last of the holds before the index `at` ended.
    pub(crate) fn last_release_before(&self, at: usize) -> u64 {
        let recent = &self.holds[at.saturating_sub(LONGEST_OVERLAP)..at];
        recent.iter().map(|hold| hold.releasing).max().unwrap_or(0)
    }

    /// A copy in which the failover's pause is shortened, so that it does not fill the timeline.
    pub(crate) fn folded(&self) -> Self {
        let workers = self.workers;
        let failover = self.failover;
        let mut holds = self.holds.clone();
        if let Some(at) = self.first_after_failover() {
            let begin = self.last_release_before(at);
            let gap = self.gap_before(at).max(1);
            let first = at.saturating_sub(AVERAGED_HOLDS);
            let turn = (begin - self.holds[first].acquired) / (at - first) as u64;
            let shown = (turn * HOLDS_PER_PAUSE).clamp(1, gap);
            let fold = |time: &mut u64| {
                let since = time.saturating_sub(begin);
                let inside = u128::from(since.min(gap)) * u128::from(shown) / u128::from(gap);
                *time = *time - since + inside as u64 + since.saturating_sub(gap);
            };
            for hold in &mut holds {
                let Hold { waiting, acquired, releasing, released, .. } = hold;
                [waiting, acquired, releasing, released].into_iter().for_each(fold);
            }
        }
        Self { workers, limit: self.limit, holds, failover }
    }

    /// All violations of the limit and of fence order.
    pub(crate) fn violations(&self) -> Vec<String> {
        let (report, _) = self.check();
        let overlaps = report.overlaps.iter().map(|it| {
            let first = it.first.pid;
            let second = it.second.pid;
            let by = it.length();
            format!("worker {second} held the lock while worker {first} still did, for {by:.1?}")
        });
        overlaps.chain(self.fences_not_growing(&report)).collect()
    }

    /// The time from the previous `release` call until hold `at` was acquired. `None` if its worker
    /// was not yet waiting at that call, because that is no hand-off. Always `None` for a
    /// semaphore, where the logs do not show which release led to a grant.
    pub(crate) fn hand_off(&self, at: usize) -> Option<u64> {
        let before = &self.holds[at.checked_sub(1)?];
        let hold = &self.holds[at];
        (self.limit == 1 && hold.waiting < before.releasing)
            .then(|| hold.acquired.saturating_sub(before.releasing))
    }

    /// The checker's report, and the most permits in use at a time. The checker knows only mutexes,
    /// so each permit is a key, and a hold takes the first that is free.
    fn check(&self) -> (Report, usize) {
        let event = |kind, worker: usize, t_ns: u64| {
            let pid = worker as u32 + 1;
            let key = String::new();
            let owner = t_ns.to_string();
            Event { t_ns, pid, kind, key, owner, fence: None, deadline_ns: None }
        };
        // A worker that never got the lock counts for fairness too.
        let mut events: Vec<_> = (0..self.workers).map(|n| event(EventKind::Wait, n, 0)).collect();
        let mut free_at = vec![0; self.limit];
        for hold in &self.holds {
            let permit = free_at.iter().position(|at| *at <= hold.acquired).unwrap_or(0);
            free_at[permit] = hold.releasing.max(free_at[permit]);
            let key = permit.to_string();
            let fence = hold.fence;
            let deadline_ns = Some(hold.releasing);
            let acquired = event(EventKind::Acquired, hold.worker, hold.acquired);
            events.push(Event { key, fence, deadline_ns, ..acquired });
        }
        (check(&events), free_at.iter().filter(|at| **at > 0).count())
    }

    fn fences_not_growing(&self, report: &Report) -> Vec<String> {
        if self.limit == 1 {
            let stale =
                report.stale_fences.iter().map(|it| (it.before, it.later.fence.unwrap_or(0)));
            return stale.map(|(a, b)| format!("fence {a} was followed by {b}")).collect();
        }
        // The holders of a semaphore may learn of their grants in any order. So a fence must only
        // be unique, and greater than those of the holds that began before it was requested.
        let mut fenced: Vec<_> = self.holds.iter().filter_map(|it| Some((it.fence?, it))).collect();
        fenced.sort_by_key(|(fence, _)| *fence);
        let mut found = Vec::new();
        let mut last_request = 0;
        let mut last_fence = None;
        for (fence, hold) in fenced {
            if last_fence == Some(fence) || hold.acquired < last_request {
                found.push(format!("fence {fence} was followed by one that is no greater"));
            }
            last_request = last_request.max(hold.waiting);
            last_fence = Some(fence);
        }
        found
    }

    pub(crate) fn summary(&self, style: &OutputStyle) -> String {
        let mut out = String::new();
        let mut line = |mark: Option<bool>, name: &str, text: String| {
            let mark = mark.map_or(" ".to_owned(), |good| style.mark(good));
            let _ = writeln!(out, "{mark} {} {text}", style.bold(&format!("{name:<13}")));
        };
        line(None, "acquisitions", self.about_rate());
        let (report, most) = self.check();
        let name = if self.limit == 1 { "exclusive" } else { "limit" };
        line(Some(report.overlaps.is_empty()), name, self.about_overlaps(&report, most));
        let fences = self.fences_not_growing(&report);
        line(Some(fences.is_empty()), "fence", self.about_fences(&fences));
        if self.limit == 1 {
            line(None, "hand-off", self.about_hand_offs());
        }
        line(None, "waiting", self.about_waiting());
        line(None, "fairness", self.about_fairness(report.jain));
        if let Some(at) = self.first_after_failover() {
            let gap = duration(self.gap_before(at));
            line(None, "failover", format!("nobody held the lock for {gap}, then it went on"));
        }
        out
    }

    fn about_rate(&self) -> String {
        let count = self.holds.len();
        let begin = self.holds.iter().map(|hold| hold.waiting).min().unwrap_or(0);
        let end = self.holds.iter().map(|hold| hold.released).max().unwrap_or(0);
        let seconds = (end - begin) as f64 / 1e9;
        let busy: u64 = self.holds.iter().map(|hold| hold.releasing - hold.acquired).sum();
        let share = 100.0 * busy as f64 / (end - begin).max(1) as f64 / self.limit as f64;
        let what = if self.limit == 1 { "somebody held the lock" } else { "a permit was in use" };
        format!(
            "{count} in {seconds:.1} s by {}; {share:.0} % of that time {what}",
            processes(self.workers)
        )
    }

    fn about_overlaps(&self, report: &Report, most: usize) -> String {
        let limit = self.limit;
        let count = self.holds.len();
        match report.overlaps.len() {
            0 if limit > 1 => {
                format!(
                    "at most {most} of {limit} at a time: all {count} holds compared, by their times"
                )
            }
            n if limit > 1 => format!("{n} of {count} holds EXCEEDED the limit of {limit}"),
            0 => format!(
                "no two overlapped: all {} holds compared, by their times",
                self.holds.len()
            ),
            n => format!("{n} of {} holds OVERLAPPED an earlier one", self.holds.len()),
        }
    }

    fn about_fences(&self, wrong: &[String]) -> String {
        let known = self.holds.iter().filter(|hold| hold.fence.is_some()).count();
        match (known, wrong.len()) {
            (0, _) => "this server gives no fencing tokens".to_owned(),
            (_, 0) if self.limit > 1 => {
                format!("each of {known} was unique, and greater than all before its request")
            }
            (_, 0) => format!("grew with every one of {known} grants"),
            (_, n) => format!("did NOT grow {n} times"),
        }
    }

    fn about_hand_offs(&self) -> String {
        let times = sorted((0..self.holds.len()).filter_map(|at| self.hand_off(at)));
        if times.is_empty() {
            return "nobody ever waited for a release".to_owned();
        }
        let median = duration(quantile(&times, 0.5));
        let high = duration(quantile(&times, 0.99));
        format!(
            "median {median}, 99 % within {high}: release called → next process has it ({} times)",
            times.len()
        )
    }

    fn about_waiting(&self) -> String {
        let times = sorted(self.holds.iter().map(|hold| hold.acquired - hold.waiting));
        format!(
            "median {}, longest {}",
            duration(quantile(&times, 0.5)),
            duration(quantile(&times, 1.0))
        )
    }

    fn about_fairness(&self, jain: f64) -> String {
        let count = |worker| self.holds.iter().filter(|hold| hold.worker == worker).count();
        let list: Vec<_> = (0..self.workers).map(|worker| count(worker).to_string()).collect();
        format!("Jain index {jain:.4} (1 is even); each had {}", list.join(" "))
    }
}

fn read_file(worker: usize, file: &Path) -> Result<Vec<Hold>> {
    let parse = |line: &str| {
        parse(worker, line).ok_or_else(|| format!("{}: cannot understand `{line}`", file.display()))
    };
    read_text(file)?.lines().map(parse).collect()
}

/// Parses a line of a worker's log. `None` if it is malformed or its times decrease.
fn parse(worker: usize, line: &str) -> Option<Hold> {
    let words: Vec<_> = line.split(' ').collect();
    let [waiting, acquired, releasing, released, fence] = words.as_slice() else {
        return None;
    };
    let [waiting, acquired, releasing, released] = [
        waiting.parse().ok()?,
        acquired.parse().ok()?,
        releasing.parse().ok()?,
        released.parse().ok()?,
    ];
    let fence = if *fence == "-" { None } else { Some(fence.parse().ok()?) };
    let ordered = waiting <= acquired && acquired <= releasing && releasing <= released;
    ordered.then_some(Hold { worker, waiting, acquired, releasing, released, fence })
}

fn sorted(times: impl Iterator<Item = u64>) -> Vec<u64> {
    let mut times: Vec<_> = times.collect();
    times.sort_unstable();
    times
}

/// `times` must be sorted and not empty.
fn quantile(times: &[u64], q: f64) -> u64 {
    times[((times.len() - 1) as f64 * q).round() as usize]
}

#[cfg(test)]
mod tests;
