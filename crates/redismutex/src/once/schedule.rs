//! When runs are due: every so often, or by a calendar. Always by the server's clock.

use crate::Error;
#[cfg(feature = "cron")]
use crate::once::calendar::Calendar;
use redismutex_core::LONGEST as LONGEST_PERIOD;
use redismutex_core::machine::JobRules;
use redismutex_core::protocol::DuePeriod;
use std::time::Duration;

/// A period shorter than this would be over before a run could begin.
const SHORTEST_PERIOD: Duration = Duration::from_millis(10);
/// Every run starts a little late, so a smaller `max_late` would skip runs by chance.
const SMALLEST_MAX_LATE: Duration = Duration::from_secs(1);

/// When the runs of [`once`](crate::RedisMutex::once) are due, and how often each may be tried.
///
/// A `Duration` is a schedule, too: one run in each period of that length, counted from 1970 in
/// UTC. An hour begins at each full hour, a day at midnight.
///
/// ```
/// use redismutex::Schedule;
/// use std::time::Duration;
///
/// // Another host tries once more where the first one fails.
/// let hourly = Schedule::every(Duration::from_hours(1))?.retries(1);
/// # drop(hourly);
/// # Ok::<(), redismutex::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Schedule {
    times: Recurrence,
    retries: u32,
    retry_delay: Option<Duration>,
    pub(crate) max_late: Option<Duration>,
    /// The retry delay that the server enforces. Only a repeating job has one.
    pub(crate) shared_delay: Duration,
    /// Whether `once` waits for a server that loads its data.
    pub(crate) awaits_load: bool,
    /// Whether the record of a run is to outlast evictions.
    pub(crate) is_lasting: bool,
}

#[derive(Clone, Debug)]
enum Recurrence {
    Every(Duration),
    #[cfg(feature = "cron")]
    Calendar(Box<Calendar>),
}

impl From<Duration> for Schedule {
    fn from(period: Duration) -> Self {
        Self {
            times: Recurrence::Every(period),
            retries: 0,
            retry_delay: None,
            max_late: None,
            shared_delay: Duration::ZERO,
            awaits_load: true,
            is_lasting: false,
        }
    }
}

impl Schedule {
    /// One run in each `period`.
    ///
    /// # Errors
    /// [`Error::Config`] for a period under 10 ms or beyond ten years.
    pub fn every(period: Duration) -> Result<Self, Error> {
        let schedule = Self::from(period);
        schedule.check().map(|()| schedule)
    }

    /// One run at each time of a calendar, written as in a crontab: `5 * * * *` or `@daily`.
    /// The times are UTC, unless the line begins with `CRON_TZ=ZONE` or [`tz`](Self::tz) is set.
    ///
    /// # Errors
    /// [`Error::Config`] for an invalid line.
    #[cfg(feature = "cron")]
    #[cfg_attr(docsrs, doc(cfg(feature = "cron")))]
    pub fn cron(line: &str) -> Result<Self, Error> {
        let times = Recurrence::Calendar(Box::new(Calendar::parse(line)?));
        Ok(Self { times, ..Self::from(Duration::ZERO) })
    }

    /// The time zone of a [`cron`](Self::cron) schedule, by its IANA name.
    ///
    /// As in cron, a fixed time that daylight saving time skips is due right after the change, and
    /// one that it repeats is due only the first time.
    ///
    /// ```
    /// let morning = redismutex::Schedule::cron("0 9 * * *")?.tz("America/New_York")?;
    /// # drop(morning);
    /// # Ok::<(), redismutex::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::Config`] for an unknown zone, for a line that names another zone, and for a period.
    #[cfg(feature = "cron")]
    #[cfg_attr(docsrs, doc(cfg(feature = "cron")))]
    pub fn tz(mut self, zone: &str) -> Result<Self, Error> {
        let Recurrence::Calendar(calendar) = &mut self.times else {
            return Err(Error::config(
                "periods are counted in UTC: for a time zone, use a cron line such as \"0 0 * * *\"",
            ));
        };
        calendar.set_zone(zone)?;
        Ok(self)
    }

    /// How long after its time a run may still start; unless set, until the next one is due.
    ///
    /// A later call gets [`Once::Done`](crate::Once::Done) with a run that
    /// [`is_missed`](crate::LastRun::is_missed). Retries of a run that started in time are not
    /// limited.
    ///
    /// # Errors
    /// [`Error::Config`] for less than a second.
    pub fn max_late(self, late: Duration) -> Result<Self, Error> {
        let schedule = Self { max_late: Some(late), ..self };
        schedule.check().map(|()| schedule)
    }

    /// How often a run may be repeated in its period if it fails or its host dies; never unless
    /// set.
    #[must_use]
    pub fn retries(self, retries: u32) -> Self {
        Self { retries, ..self }
    }

    /// This schedule for one attempt of a repeating job, in a binding or the command line.
    #[doc(hidden)]
    #[must_use]
    pub fn with_shared_delay(self, shared_delay: Duration) -> Self {
        // The job retries by itself, and each attempt gets a `max_late` that is up to date.
        Self { shared_delay, ..self }.without_wait_for_load().lasting()
    }

    /// This schedule for a caller with few keys: see [`Once::lasting`].
    ///
    /// [`Once::lasting`]: redismutex_core::machine::Once::lasting
    #[doc(hidden)]
    #[must_use]
    pub fn lasting(self) -> Self {
        Self { is_lasting: true, ..self }
    }

    /// This schedule for a call that fails at once if the server is loading its data.
    #[doc(hidden)]
    #[must_use]
    pub fn without_wait_for_load(self) -> Self {
        Self { awaits_load: false, ..self }
    }

    /// How long all processes that call [`repeat`](crate::RedisMutex::repeat) wait after a failed
    /// run; 10 s unless set. It is shortened so that the tries fit into the period.
    #[must_use]
    pub fn retry_delay(self, delay: Duration) -> Self {
        Self { retry_delay: Some(delay), ..self }
    }

    /// The rules of a repeating job, for the command line and the Python package.
    #[doc(hidden)]
    pub fn rules(&self) -> JobRules {
        let Self { retry_delay, max_late, .. } = *self;
        let is_calendar = !matches!(self.times, Recurrence::Every(_));
        JobRules { tries: self.tries(), retry_delay, max_late, is_calendar }
    }

    pub(crate) fn tries(&self) -> u32 {
        self.retries.saturating_add(1)
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        if let Some(late) = self.max_late.filter(|late| *late < SMALLEST_MAX_LATE) {
            return Err(Error::config(format!(
                "a run cannot be expected to start within {late:?}: allow at least \
                 {SMALLEST_MAX_LATE:?} of lateness"
            )));
        }
        match &self.times {
            Recurrence::Every(period) if !(SHORTEST_PERIOD..=LONGEST_PERIOD).contains(period) => {
                Err(Error::config(format!(
                    "a period of {period:?} is not between {SHORTEST_PERIOD:?} and ten years"
                )))
            }
            _ => Ok(()),
        }
    }

    /// The current period at server time `now_ms`, in milliseconds since 1970. For drivers that use
    /// their own client (`redismutex_core::external::Once`).
    ///
    /// # Errors
    /// [`Error::Config`] for a calendar without any past occurrence.
    pub fn due_at(&self, now_ms: u64) -> Result<DuePeriod, Error> {
        match &self.times {
            Recurrence::Every(period) => Ok(DuePeriod::every(*period, now_ms)),
            #[cfg(feature = "cron")]
            Recurrence::Calendar(calendar) => calendar.due_at(now_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_out_of_range_are_refused_with_their_length() {
        for period in [Duration::ZERO, Duration::from_millis(9), Duration::MAX] {
            let error = Schedule::from(period).check().unwrap_err().to_string();
            assert!(error.contains(&format!("{period:?}")), "{error}");
        }
        assert!(Schedule::from(Duration::from_millis(10)).check().is_ok());
    }

    #[cfg(feature = "cron")]
    mod calendars {
        use super::*;

        /// 2026-12-18 22:20:00 UTC.
        const EVENING_MS: u64 = 1_797_632_400_000;
        const HOUR_MS: u64 = 3_600_000;

        #[test]
        fn calendar_gives_the_last_time_and_the_next() {
            let hourly = Schedule::cron("5 * * * *").unwrap();
            let due = hourly.due_at(EVENING_MS).unwrap();
            assert_eq!(due.since_ms, EVENING_MS - 15 * 60_000);
            assert_eq!(due.next_ms, due.since_ms + HOUR_MS);
        }

        #[test]
        fn calendar_time_itself_begins_a_run() {
            let hourly = Schedule::cron("5 * * * *").unwrap();
            let due = hourly.due_at(EVENING_MS).unwrap();
            assert_eq!(hourly.due_at(due.next_ms).unwrap().since_ms, due.next_ms);
            assert_eq!(hourly.due_at(due.next_ms + 999).unwrap().since_ms, due.next_ms);
            assert_eq!(hourly.due_at(due.next_ms - 1).unwrap(), due);
        }

        #[test]
        fn huge_line_or_zone_is_refused_and_not_echoed() {
            let huge = "x".repeat(1 << 20);
            for schedule in [Schedule::cron(&huge), Schedule::cron("@daily").unwrap().tz(&huge)] {
                let error = schedule.unwrap_err().to_string();
                assert!(error.len() < 200 && error.contains("1048576 bytes"), "{error:.200}");
            }
        }

        #[test]
        fn line_that_is_no_calendar_is_named() {
            for line in ["", "hourly", "61 * * * *", "* * *"] {
                let error = Schedule::cron(line).unwrap_err().to_string();
                assert!(error.contains(&format!("{line:?}")), "{error}");
            }
        }
    }
}
