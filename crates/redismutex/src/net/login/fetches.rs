//! Decides when a connection reuses a login, waits for a fetch, or starts one. It does no I/O.

use crate::net::config::Login;
use redismutex_core::Instant;
use redismutex_core::engine::Lane;
use std::time::Duration;

/// For how long new connections reuse the outcome of a fetch.
const REUSED_FOR: Duration = Duration::from_secs(1);
/// For how long a connection relies on another's fetch before it starts its own. That is short,
/// because one hung call must not cost a lease.
const JOINED_FOR: Duration = Duration::from_millis(800);
/// The same if the connection and the fetch are both for callers, who can wait for a slow source.
const JOINED_AMONG_CALLERS_FOR: Duration = Duration::from_secs(5);
/// For how long a source counts as overdue after its time limit, unless a fetch ends.
const OVERDUE_FOR: Duration = Duration::from_secs(3);
/// The interval between fetches is at least the length of the source's hang, divided by this. So
/// threads grow slowly, and a source that heals is found even if its hung calls never return.
const HANG_DIVISOR: u32 = 10;
const MAX_INTERVAL_IN_HANG: Duration = Duration::from_secs(30);
const MAX_THREADS: usize = 64;

/// Fetches are numbered from 1, in the order of their start.
pub(super) type FetchNumber = u64;

/// The running fetches of one mutex, and the newest outcomes.
#[derive(Default)]
pub(super) struct Fetches {
    last_number: FetchNumber,
    /// In the order of their start.
    running: Vec<Running>,
    answer: Option<Outcome<Login>>,
    error: Option<Outcome<String>>,
    timed_out_at: Option<Instant>,
}

struct Running {
    number: FetchNumber,
    lane: Lane,
    begun: Instant,
}

struct Outcome<T> {
    number: FetchNumber,
    value: T,
    at: Instant,
    is_reusable: bool,
}

/// The wait of one connection for its login.
pub(super) struct Wait {
    lane: Lane,
    since: Instant,
    limit: Duration,
    /// `limit` counts from the start of the first fetch that was joined.
    deadline: Instant,
    first_unshared: FetchNumber,
    oldest_accepted: FetchNumber,
    /// The first fetch that was joined or started. Its error, or a newer one, ends the wait.
    joined: Option<FetchNumber>,
    /// When to look for another fetch. `None` means at the next step.
    leaves_at: Option<Instant>,
}

pub(super) enum Step {
    Done(Result<(FetchNumber, Login), Failure>),
    /// The caller must run this fetch, and report its end.
    Start(FetchNumber),
    /// The end of any fetch ends this wait too.
    WaitUntil(Instant),
}

pub(super) enum Failure {
    OfSource(String),
    TimedOut,
}

impl Running {
    fn joined_until(&self, lane: Lane) -> Instant {
        let is_among_callers = lane == Lane::Callers && self.lane == Lane::Callers;
        self.begun + if is_among_callers { JOINED_AMONG_CALLERS_FOR } else { JOINED_FOR }
    }
}

impl<T> Outcome<T> {
    fn is_reused_by(&self, wait: &Wait) -> bool {
        self.is_reusable && self.number >= wait.oldest_accepted && wait.since < self.at + REUSED_FOR
    }
}

fn number_of<T>(outcome: Option<&Outcome<T>>) -> FetchNumber {
    outcome.map_or(0, |it| it.number)
}

impl Wait {
    pub(super) fn first_unshared(&self) -> FetchNumber {
        self.first_unshared
    }

    pub(super) fn accept_only_from(&mut self, number: FetchNumber) {
        self.oldest_accepted = self.oldest_accepted.max(number);
    }

    fn join(&mut self, fetch: &Running) {
        self.joined.get_or_insert(fetch.number);
        self.deadline = self.deadline.min(fetch.begun + self.limit);
        self.leaves_at = Some(fetch.joined_until(self.lane));
    }

    fn has_joined_up_to(&self, number: FetchNumber) -> bool {
        self.joined.is_some_and(|joined| joined <= number)
    }
}

impl Fetches {
    pub(super) fn wait(&self, lane: Lane, is_shared: bool, limit: Duration, now: Instant) -> Wait {
        Wait {
            lane,
            since: now,
            limit,
            deadline: now + limit,
            first_unshared: self.last_number + 1,
            // An unshared wait accepts nothing before it has started its fetch.
            oldest_accepted: if is_shared { 0 } else { FetchNumber::MAX },
            joined: None,
            leaves_at: None,
        }
    }

    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        self.timed_out_at.is_some_and(|at| now < at + OVERDUE_FOR)
    }

    pub(super) fn step(&mut self, wait: &mut Wait, now: Instant) -> Step {
        if let Some(outcome) = self.outcome_for(wait) {
            return Step::Done(outcome);
        }
        if now >= wait.deadline {
            self.timed_out_at = Some(now);
            return Step::Done(Err(Failure::TimedOut));
        }
        wait.leaves_at.take_if(|at| *at <= now);
        if wait.leaves_at.is_none() {
            if let Some(fetch) = self.joinable(wait, now) {
                wait.join(fetch);
            } else if let Some(due) = self.next_due().filter(|due| now < *due) {
                wait.leaves_at = Some(due);
            } else if self.running.len() < MAX_THREADS {
                return Step::Start(self.start(wait, now));
            }
        }
        Step::WaitUntil(wait.leaves_at.map_or(wait.deadline, |at| at.min(wait.deadline)))
    }

    fn outcome_for(&self, wait: &Wait) -> Option<Result<(FetchNumber, Login), Failure>> {
        if let Some(answer) = &self.answer
            && (wait.has_joined_up_to(answer.number) || answer.is_reused_by(wait))
        {
            return Some(Ok((answer.number, answer.value.clone())));
        }
        let error = self.error.as_ref()?;
        // The late error of an older fetch says nothing about a newer one.
        let is_newest = error.number == self.last_number;
        // A holder must reach a restarted server within 3 s, so it asks at each try.
        let is_reused = is_newest && wait.lane == Lane::Callers && error.is_reused_by(wait);
        (wait.has_joined_up_to(error.number) || is_reused)
            .then(|| Err(Failure::OfSource(error.value.clone())))
    }

    /// The running fetches that are newer than every outcome. Older ones are left from a hang that
    /// is over.
    fn unanswered(&self) -> &[Running] {
        let last_ended = number_of(self.answer.as_ref()).max(number_of(self.error.as_ref()));
        &self.running[self.running.partition_point(|it| it.number <= last_ended)..]
    }

    fn joinable(&self, wait: &Wait, now: Instant) -> Option<&Running> {
        let is_joinable =
            |it: &&Running| it.number >= wait.oldest_accepted && now < it.joined_until(wait.lane);
        self.unanswered().iter().rfind(is_joinable)
    }

    /// The earliest start of another fetch, while the source has not answered.
    fn next_due(&self) -> Option<Instant> {
        let (oldest, newest) = (self.unanswered().first()?, self.unanswered().last()?);
        let hang = oldest.begun.until(newest.begun);
        Some(newest.begun + (hang / HANG_DIVISOR).min(MAX_INTERVAL_IN_HANG))
    }

    fn start(&mut self, wait: &mut Wait, now: Instant) -> FetchNumber {
        self.last_number += 1;
        let number = self.last_number;
        let fetch = Running { number, lane: wait.lane, begun: now };
        wait.join(&fetch);
        // Only a new attempt starts another fetch. Those of one attempt would pile up at a slow
        // source, where each token may replace the one that is on its way.
        wait.leaves_at = Some(wait.deadline);
        wait.oldest_accepted = wait.oldest_accepted.min(number);
        self.running.push(fetch);
        number
    }

    /// Keeps `outcome`, however late it is, unless a newer fetch has had one of its kind.
    pub(super) fn on_ended(
        &mut self,
        number: FetchNumber,
        outcome: Result<Login, String>,
        at: Instant,
    ) {
        self.running.retain(|it| it.number != number);
        let last_answer = number_of(self.answer.as_ref());
        let last_error = number_of(self.error.as_ref());
        match outcome {
            Ok(value) if number > last_answer => {
                self.answer = Some(Outcome { number, value, at, is_reusable: true });
                self.timed_out_at = None;
            }
            Err(value) if number > last_error => {
                // A call that does not wait connects twice, and so survives a single error.
                let is_reusable = last_error > last_answer;
                self.error = Some(Outcome { number, value, at, is_reusable });
                self.timed_out_at = None;
            }
            Ok(_) | Err(_) => {}
        }
    }

    pub(super) fn on_refused(&mut self, number: FetchNumber) {
        if let Some(answer) = &mut self.answer
            && answer.number == number
        {
            answer.is_reusable = false;
        }
    }
}

#[cfg(test)]
mod tests;
