//! The schedule of `once`, and the runs that this process has seen.

use crate::args::OnceArgs;
use crate::report::json::unix_ms;
use crate::report::last_run::Retry;
use redismutex::{LastRun, Schedule, clock};
use redismutex_core::machine::Repeat;
use std::cell::{Cell, RefCell};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(crate) struct OnceSchedule<'a> {
    pub(super) args: &'a OnceArgs,
    schedule: Schedule,
    /// The rules of `--repeat`.
    pub(super) machine: RefCell<Repeat>,
    /// The due time of the latest run that this process has started or reported as skipped.
    latest: Cell<Option<SystemTime>>,
}

impl<'a> OnceSchedule<'a> {
    pub(super) fn new(args: &'a OnceArgs, schedule: Schedule) -> Self {
        let machine = Repeat::job(clock::now(), schedule.rules()).into();
        Self { args, schedule, machine, latest: Cell::new(None) }
    }

    /// The schedule for the next attempt.
    pub(super) fn schedule(&self) -> Result<Schedule, redismutex::Error> {
        let machine = self.machine.borrow();
        let schedule = self.schedule.clone();
        if !self.args.repeat {
            return Ok(schedule);
        }
        let schedule = schedule.with_shared_delay(machine.retry_delay());
        match machine.max_late(clock::now()) {
            Some(late) => schedule.max_late(late),
            None => Ok(schedule),
        }
    }

    /// Remembers `due` as the latest run, and returns the previous one.
    pub(super) fn record(&self, due: SystemTime) -> Option<SystemTime> {
        self.latest.replace(Some(due))
    }

    /// How `last` could be repeated. At its time `now`, the server has said to ask again at `next`.
    pub(super) fn retry_of(&self, last: &LastRun, next: SystemTime, now: SystemTime) -> Retry {
        let period = self.schedule.due_at(unix_ms(now));
        if period.is_ok_and(|period| period.since_ms < unix_ms(last.due)) {
            Retry::LaterPeriod
        } else if last.tries <= self.args.retry {
            Retry::DueAt(next)
        } else {
            Retry::UsedUp
        }
    }

    /// The end of the period that a call at `time` counts for, by this host's clock.
    pub(super) fn period_end(&self, time: SystemTime) -> Option<SystemTime> {
        let period = self.schedule.due_at(unix_ms(time)).ok()?;
        self.after(time + period.rest_if_early(unix_ms(time)).unwrap_or_default())
    }

    /// The next due time after `due`.
    pub(super) fn after(&self, due: SystemTime) -> Option<SystemTime> {
        let next_ms = self.schedule.due_at(unix_ms(due)).ok()?.next_ms;
        UNIX_EPOCH.checked_add(Duration::from_millis(next_ms))
    }
}
