//! The rules of a leader and of a repeating job: how an attempt ended goes in, and the sleep before
//! the next one comes out.

use crate::Instant;
use std::time::Duration;

/// A leader that has lost its lock waits this long, so that a healthier candidate gets it.
const BACKOFF_AFTER_LOSS: Duration = Duration::from_secs(1);
/// The bounds of the back-off while the server is unavailable.
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const LONGEST_BACKOFF: Duration = Duration::from_secs(30);
/// The sleep before a failed run is tried again, unless it is set or the period is short.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// A process whose run has failed waits up to this much longer, so that another gets the next try.
const HEAD_START: Duration = Duration::from_secs(1);
/// A calendar job still starts a run that was due up to this long before its process began.
const START_GRACE: Duration = Duration::from_secs(5);

/// How one attempt to lead or to do a run has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptOutcome {
    /// The work has ended by itself, under its lock.
    Ended,
    /// A leader's work has failed, under its lock.
    Failed,
    /// The lock was lost.
    Lost,
    /// The period has had its run, and the next is due after this time by the server's clock.
    HadTurn(Duration),
    /// The server could not be asked.
    Unavailable,
}

/// The parts of a schedule that decide when a repeating job asks again.
#[derive(Clone, Copy, Debug)]
pub struct JobRules {
    /// How often a run may start in one period.
    pub tries: u32,
    /// The sleep between two tries; `None` spreads them over the period.
    pub retry_delay: Option<Duration>,
    /// How late a run may start, if the user has said so.
    pub max_late: Option<Duration>,
    /// Whether runs are due at the times of a calendar, and not once in each period.
    pub is_calendar: bool,
}

/// The attempts of one leader or of one repeating job.
#[derive(Clone, Debug)]
pub struct Repeat {
    /// `None` for a leader.
    job: Option<JobRules>,
    started: Instant,
    /// When the period of the last run ends.
    period_end: Instant,
    backoff: Duration,
    /// When a leader campaigns again after a failure; `None` stops it.
    after_failure: Option<Duration>,
}

impl Repeat {
    /// A leader, which campaigns again after each loss and stops when its work ends.
    pub fn leader() -> Self {
        Self {
            job: None,
            started: Instant(0),
            period_end: Instant(0),
            backoff: FIRST_BACKOFF,
            after_failure: None,
        }
    }

    /// A leader that also campaigns again after a failure of its work, if `retry_delay` is given.
    pub fn retrying_leader(retry_delay: Option<Duration>) -> Self {
        Self { after_failure: retry_delay, ..Self::leader() }
    }

    /// How long the server is to hold back all processes after a failed run.
    pub fn retry_delay(&self) -> Duration {
        self.job.and_then(|job| job.retry_delay).unwrap_or(RETRY_DELAY)
    }

    /// A job that repeats from `now` on, and never stops by itself.
    pub fn job(now: Instant, rules: JobRules) -> Self {
        Self { job: Some(rules), started: now, ..Self::leader() }
    }

    /// How late a run may start in an attempt at `now`. Like cron, a calendar skips the times from
    /// before its start. A period without a calendar runs at once, however late.
    pub fn max_late(&self, now: Instant) -> Option<Duration> {
        let job = self.job?;
        job.max_late.or(job.is_calendar.then(|| self.started.until(now) + START_GRACE))
    }

    /// A run has begun, in a period that ends at `period_end`.
    pub fn run_began(&mut self, period_end: Instant) {
        self.period_end = period_end;
    }

    /// The sleep before the next attempt, or `None` to stop.
    pub fn after(&mut self, now: Instant, outcome: AttemptOutcome) -> Option<Duration> {
        let backoff = std::mem::replace(&mut self.backoff, FIRST_BACKOFF);
        let rest = now.until(self.period_end);
        let behind_others = |delay: Duration| (delay + HEAD_START.min(delay / 2)).min(rest);
        match (outcome, self.job) {
            (AttemptOutcome::Unavailable, _) => {
                self.backoff = (backoff * 2).min(LONGEST_BACKOFF);
                Some(backoff)
            }
            // Well before the end of a period in which this process has run, the wait is a retry's.
            (AttemptOutcome::HadTurn(left), _) if left < rest * 3 / 4 => Some(behind_others(left)),
            (AttemptOutcome::HadTurn(left), _) => Some(left),
            (AttemptOutcome::Ended, None) => None,
            (AttemptOutcome::Failed, None) => self.after_failure,
            (AttemptOutcome::Lost, None) => Some(BACKOFF_AFTER_LOSS),
            // The next attempt learns from the server whether the run is to be tried again. After a
            // success the sleep does no harm, because it ends with the period.
            (_, Some(job)) if job.tries > 1 => {
                Some(behind_others(self.retry_delay().min(rest / job.tries)))
            }
            (_, Some(_)) => Some(Duration::ZERO),
        }
    }
}

/// Decides from the polls of a lock when its holder has changed.
#[derive(Debug, Default)]
pub struct HolderWatch {
    was_free: bool,
}

impl HolderWatch {
    /// Whether to report the owner token `found` to a caller that knows `seen`. A holder may still
    /// restore its lock in a failover pause, which a restarted server shows only after an acquire.
    /// So a lock is free only after two polls outside a pause.
    pub fn has_changed(
        &mut self,
        seen: Option<&str>,
        found: Option<&str>,
        is_paused: bool,
    ) -> bool {
        let is_free = found.is_none() && !is_paused;
        let was_free = std::mem::replace(&mut self.was_free, is_free);
        found != seen && (found.is_some() || is_free && was_free)
    }
}

#[cfg(test)]
mod tests {
    use super::AttemptOutcome::{Ended, HadTurn, Lost, Unavailable};
    use super::*;

    const START: Instant = Instant(1_000_000_000);
    const RULES: JobRules =
        JobRules { tries: 1, retry_delay: None, max_late: None, is_calendar: false };

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn leader_stands_again_after_a_loss_and_stops_with_its_work() {
        let mut leader = Repeat::leader();
        assert_eq!([leader.after(START, Lost), leader.after(START, Ended)], [Some(secs(1)), None]);
    }

    #[test]
    fn outage_backs_off_until_the_server_answers() {
        let mut job = Repeat::job(START, RULES);
        let pauses = [(); 7].map(|()| job.after(START, Unavailable).unwrap().as_secs());
        assert_eq!(pauses, [1, 2, 4, 8, 16, 30, 30]);
        assert_eq!(job.after(START, HadTurn(secs(7))), Some(secs(7)));
        assert_eq!(job.after(START, Unavailable), Some(secs(1)));
    }

    #[test]
    fn retries_are_spaced_and_never_delay_the_next_period() {
        let sleep = |tries, retry_delay, left| {
            let mut job = Repeat::job(START, JobRules { tries, retry_delay, ..RULES });
            job.run_began(START + secs(left));
            job.after(START, Ended).unwrap().as_secs()
        };
        assert_eq!([sleep(1, None, 3600), sleep(4, None, 3600), sleep(4, None, 20)], [0, 11, 6]);
        assert_eq!([sleep(4, Some(secs(60)), 3600), sleep(4, Some(secs(60)), 20)], [61, 6]);
    }

    #[test]
    fn process_that_has_failed_asks_after_the_others_until_the_period_ends() {
        let mut job = Repeat::job(START, JobRules { tries: 3, ..RULES });
        assert_eq!(job.after(START, HadTurn(secs(10))), Some(secs(10)));
        job.run_began(START + secs(60));
        assert_eq!(job.after(START, HadTurn(secs(10))), Some(secs(11)));
        assert_eq!(job.after(START, HadTurn(secs(59))), Some(secs(59)));
    }

    #[test]
    fn only_a_calendar_skips_the_times_before_its_start() {
        let max_late = |rules| Repeat::job(START, rules).max_late(START + secs(100));
        let calendar = JobRules { is_calendar: true, ..RULES };
        assert_eq!([max_late(RULES), max_late(calendar)], [None, Some(secs(105))]);
        assert_eq!(max_late(JobRules { max_late: Some(secs(9)), ..calendar }), Some(secs(9)));
    }
}
