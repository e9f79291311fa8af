//! Decides when a connection reuses a login, waits for a fetch, or starts one. It does no I/O.
//!
//! Nobody can tell a hung fetch from a slow one. A second fetch is the only cure for a hang, but it
//! harms a slow source: the calls may share a CPU, or replace each other's tokens. So the time that
//! the last answer has taken decides, and each fetch without an answer delays the next one further.

use crate::net::config::Login;
use redismutex_core::Instant;
use std::time::Duration;

/// For how long new connections reuse the outcome of a fetch.
const REUSED_FOR: Duration = Duration::from_secs(1);
/// The shortest time for which a fetch is relied on. One hung call must not cost a lease.
const MIN_RELIANCE: Duration = Duration::from_millis(800);
/// The longest interval between fetches, so that a source is found within 30 s of healing. Each
/// fetch that hangs keeps a thread, so each beyond [`MAX_BURST`] adds this much again.
const MAX_INTERVAL: Duration = Duration::from_secs(25);
/// For how long a source counts as overdue after its time limit, unless a fetch ends.
const OVERDUE_FOR: Duration = Duration::from_secs(3);
/// With so many fetches unanswered, even a connection that shares none waits for the interval.
const MAX_BURST: u64 = 64;
/// How many logins one attempt to connect may try.
const MAX_LOGINS: u8 = 3;

/// Fetches are numbered from 1, in the order of their start.
pub(super) type FetchNumber = u64;

/// What a connection is for, which decides what it may reuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It reuses a recent answer, or a recent error that was the second in a row.
    Calls,
    /// It reuses no error, because a holder must reach a restarted server within 3 s.
    Leases,
    /// It reads a server's state, perhaps every few seconds, so it reuses an answer of any age.
    Visit,
    /// It reuses nothing, because its source is cheap, as a file is.
    Unshared,
}

/// The fetches of one mutex. Only the newest outcomes matter, so a hung call is never waited for
/// again once a later one has ended.
#[derive(Default)]
pub(super) struct Fetches {
    last_number: FetchNumber,
    last_begun: Instant,
    answer: Option<Answer>,
    error: Option<SourceError>,
    timed_out_at: Option<Instant>,
}

struct Answer {
    number: FetchNumber,
    login: Login,
    at: Instant,
    took: Duration,
    is_refused: bool,
}

struct SourceError {
    number: FetchNumber,
    why: String,
    at: Instant,
    is_repeated: bool,
}

/// The wait of one attempt to connect for its logins.
pub(super) struct Wait {
    purpose: Purpose,
    since: Instant,
    limit: Duration,
    /// Whether another wait had just timed out when this one began.
    pub(super) is_overdue: bool,
    /// The first fetch that has begun after the attempt.
    first_own: FetchNumber,
    /// The oldest fetch whose answer ends the wait.
    oldest_answer: FetchNumber,
    /// The oldest fetch whose error ends the wait.
    oldest_error: FetchNumber,
    /// The fetch whose login was handed out last.
    tried: FetchNumber,
    logins: u8,
}

pub(super) enum Step {
    Done(Result<Login, Failure>),
    /// The caller must run this fetch, and report its end.
    Start(FetchNumber),
    /// The end of any fetch ends this wait too.
    WaitUntil(Instant),
}

pub(super) enum Failure {
    OfSource(String),
    TimedOut(Duration),
}

impl Fetches {
    /// Begins a wait of at least `limit`.
    pub(super) fn wait(&self, purpose: Purpose, limit: Duration, now: Instant) -> Wait {
        let next = self.last_number + 1;
        let oldest_answer = match (purpose, &self.answer) {
            (Purpose::Unshared, _) => next,
            (_, Some(answer)) if answer.is_reusable(purpose, now) => answer.number,
            _ => self.last_answer() + 1,
        };
        let is_joining = purpose != Purpose::Unshared && now < self.next_due(limit);
        let reuses_error = purpose == Purpose::Calls && self.has_recent_errors(now);
        let oldest_error = if is_joining || reuses_error { self.last_number } else { next };
        Wait {
            purpose,
            since: now,
            limit,
            is_overdue: self.timed_out_at.is_some_and(|at| now < at + OVERDUE_FOR),
            first_own: next,
            oldest_answer,
            oldest_error,
            tried: 0,
            logins: 0,
        }
    }

    pub(super) fn step(&mut self, wait: &mut Wait, now: Instant) -> Step {
        if let Some(answer) = &self.answer
            && answer.number >= wait.oldest_answer
        {
            wait.tried = answer.number;
            wait.logins += 1;
            return Step::Done(Ok(answer.login.clone()));
        }
        if let Some(error) = &self.error
            && error.number >= wait.oldest_error
        {
            return Step::Done(Err(Failure::OfSource(error.why.clone())));
        }
        let limit = wait.limit.max(self.reliance(wait.limit));
        let deadline = wait.since + limit;
        if now >= deadline {
            self.timed_out_at = Some(now);
            return Step::Done(Err(Failure::TimedOut(limit)));
        }
        let due = self.next_due(wait.limit);
        let needs_own = self.last_number < wait.oldest_answer && self.unanswered() < MAX_BURST;
        if now < due && !needs_own {
            return Step::WaitUntil(due.min(deadline));
        }
        self.last_number += 1;
        self.last_begun = now;
        Step::Start(self.last_number)
    }

    /// Keeps `outcome`, however late it is, unless a newer fetch has had one of its kind.
    pub(super) fn on_ended(
        &mut self,
        number: FetchNumber,
        outcome: Result<Login, String>,
        begun: Instant,
        at: Instant,
    ) {
        match outcome {
            Ok(login) if number > self.last_answer() => {
                let took = begun.until(at);
                self.answer = Some(Answer { number, login, at, took, is_refused: false });
                self.timed_out_at = None;
            }
            Err(why) if number > self.last_error() => {
                let is_repeated = self.last_error() > self.last_answer();
                self.error = Some(SourceError { number, why, at, is_repeated });
                self.timed_out_at = None;
            }
            Ok(_) | Err(_) => {}
        }
    }

    /// Records that the server has refused the last login of `wait`. Returns whether the wait goes
    /// on for a newer one, because that login may only have been stale.
    pub(super) fn on_refused(&mut self, wait: &mut Wait, now: Instant) -> bool {
        if let Some(answer) = &mut self.answer
            && answer.number == wait.tried
        {
            answer.is_refused = true;
        }
        let is_older_than_attempt = wait.tried < wait.first_own;
        let may_be_replaced = wait.tried < self.last_number && wait.purpose != Purpose::Unshared;
        wait.since = now;
        wait.oldest_answer = wait.tried + 1;
        wait.oldest_error = self.last_ended() + 1;
        (is_older_than_attempt || may_be_replaced) && wait.logins < MAX_LOGINS
    }

    /// How many fetches have begun after the newest one that has ended.
    pub(super) fn unanswered(&self) -> u64 {
        self.last_number - self.last_ended()
    }

    /// For how long a running fetch is relied on. A source that has never answered gets `limit`.
    fn reliance(&self, limit: Duration) -> Duration {
        let of_answer = |answer: &Answer| (answer.took * 2).clamp(MIN_RELIANCE, MAX_INTERVAL);
        self.answer.as_ref().map_or(limit, of_answer)
    }

    /// The earliest start of another fetch.
    fn next_due(&self, limit: Duration) -> Instant {
        let times = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
        let interval = match self.unanswered().checked_sub(MAX_BURST) {
            Some(excess) => MAX_INTERVAL.saturating_mul(times(excess + 1)),
            None => self.reliance(limit).saturating_mul(times(self.unanswered())).min(MAX_INTERVAL),
        };
        self.last_begun + interval
    }

    /// Whether the newest fetch has just failed, and was not the first to do so. A call that does
    /// not wait connects twice, and so survives a single error.
    fn has_recent_errors(&self, now: Instant) -> bool {
        self.error.as_ref().is_some_and(|error| {
            error.is_repeated && error.number == self.last_number && now < error.at + REUSED_FOR
        })
    }

    fn last_answer(&self) -> FetchNumber {
        self.answer.as_ref().map_or(0, |answer| answer.number)
    }

    fn last_error(&self) -> FetchNumber {
        self.error.as_ref().map_or(0, |error| error.number)
    }

    fn last_ended(&self) -> FetchNumber {
        self.last_answer().max(self.last_error())
    }
}

impl Answer {
    fn is_reusable(&self, purpose: Purpose, now: Instant) -> bool {
        !self.is_refused && (purpose == Purpose::Visit || now < self.at + REUSED_FOR)
    }
}

#[cfg(test)]
mod sources;
#[cfg(test)]
mod tests;
