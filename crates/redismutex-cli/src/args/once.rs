//! The options of `redismutex once`.

use super::{RunArgs, no_url, positive_span};
use crate::exit::{self, Failure};
use clap::{Arg, Args};
use redismutex::{LastRun, Schedule};
use redismutex_core::parse_duration;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Run a command once in each period, on one of many hosts.
///
/// Periods follow the server's clock, not the hosts' clocks. Start it on every host, by cron or a
/// timer, at any time within the period: the first host runs the command. The others exit at once,
/// with 0 unless that run has failed. A run counts even if its host dies. Runs never overlap: a run
/// that outlasts its period delays the next. REDISMUTEX_DUE_AT gives the command the Unix time at
/// which its run was due, which is the same on every host.
///
/// A timer may fire early. So a call in the last hundredth of a period, and at most in its last
/// second, waits and counts for the next period.
///
/// If the server is down, it waits for ten minutes or until the period ends, and for at least 5
/// seconds. If standard error is a terminal, it waits for only 5 seconds. --wait-for-server,
/// --nonblock and --wait replace that limit.
///
/// Without --wait or --repeat, it exits with 69 if its period has ended by the host's clock, and
/// the server has been gone or has rejected its requests for 30 seconds, as when Redis is out of
/// memory. That does not happen within --wait-for-server, for a busy lock or in a failover pause.
///
/// The line of --cron may be a name from @hourly to @yearly. A field for seconds may come first,
/// and a line that has one may end with a field for the year. L is the last day of a month, and a
/// step may start from a number, as in 0/5. A line is refused if its very first time is in the
/// future, or never comes. If the day of the month or of the week begins with `*`, both must match,
/// so `0 0 */2 * 1` is each Monday with an odd date. Otherwise one match is enough, so `0 0 1 * 1`
/// is each first of the month and also each Monday.
///
/// If daylight saving time skips a fixed time, such as `30 2 * * *`, the run is due right after the
/// change. If it repeats that time, only the first counts. A line whose minute or hour begins with
/// `*` has no run in a skipped hour, and runs both times in a repeated one. A zone's rules come
/// from the system, or else from a built-in copy.
///
/// The other options are those of `run`, but `once` always takes one exclusive lock.
#[derive(Args)]
#[command(
    after_help = exit::table(),
    mut_arg("also", hidden),
    mut_arg("on_unavailable", hidden),
    mut_arg("limit", hidden),
    mut_arg("permits", hidden),
    mut_arg("shared", hidden),
    override_usage = "redismutex once --every TIME [OPTIONS] KEY [--] CMD [ARGS]...\n       redismutex once --cron LINE [OPTIONS] KEY [--] CMD [ARGS]..."
)]
pub(crate) struct OnceArgs {
    /// The length of a period: 1h begins at each full hour, 1d at midnight UTC.
    #[arg(long, value_name = "TIME", value_parser = positive_span, required_unless_present = "cron")]
    every: Option<Duration>,
    /// A period begins at each of these times, written as in a crontab: '5 * * * *', '@daily'.
    #[arg(long, value_name = "LINE", value_parser = no_url, conflicts_with = "every")]
    cron: Option<String>,
    /// The time zone of --cron, like America/New_York [default: CRON_TZ= at the start of the line,
    /// else the variable CRON_TZ, else UTC]
    #[arg(long, value_name = "ZONE", value_parser = no_url)]
    tz: Option<String>,
    /// Skip a run if it is overdue by this long and no host has started it. That is reported, and
    /// exits with 0. Retries are not limited [default: no limit, but --repeat --cron skips times
    /// before its own start]
    #[arg(long, value_name = "TIME", value_parser = positive_span)]
    max_late: Option<Duration>,
    /// If the command fails or its host dies, let this many more hosts try in the same period.
    /// Hosts wait for the current run to end, unless it is the last attempt: then they exit with 0.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) retry: u32,
    /// With --repeat, how long all hosts wait after a failed run. It is at most the rest of the
    /// period divided by the allowed attempts. The failed host waits up to a second longer, so that
    /// a healthy one goes next. A dead host causes no delay [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration, requires_all = ["repeat", "retry"])]
    retry_delay: Option<Duration>,
    /// If this period's run has failed and no attempt is left, exit with that run's code, or with
    /// 79 if its host has died. A scheduler's retry then does not hide the failure. No hook runs.
    /// With --inherit-exit-code=false, exit with 0 [default: true]
    #[arg(
        long,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        hide_possible_values = true,
        conflicts_with = "repeat"
    )]
    inherit_exit_code: Option<bool>,
    /// Keep running until a signal arrives, and run the command in each period. For hosts without
    /// cron, such as containers.
    #[arg(long, conflicts_with_all = ["nonblock", "wait"])]
    pub(crate) repeat: bool,
    /// With --repeat, let a running job finish after the first TERM, and then exit. A second signal
    /// or a lost lock still stops the job, and so does a TERM to its whole process group or cgroup.
    #[arg(long, requires = "repeat")]
    pub(crate) finish_run: bool,
    #[command(flatten)]
    pub(crate) run: RunArgs,
}

/// Hides an option of `run` that `once` refuses. It is still parsed, so that the error can explain.
fn hidden(option: Arg) -> Arg {
    option.hide(true)
}

impl OnceArgs {
    /// Refuses the options of `run` that do not fit a scheduled run.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        match self.run.share.is_given() || !self.run.also.is_empty() {
            true => Err(Failure::usage(
                "`once` takes one whole lock, so it has no --also, --limit, --permits or --shared. \
                 Take the other lock inside it: redismutex once ... KEY -- redismutex run ... \
                 OTHER_KEY -- CMD",
            )),
            false => Ok(()),
        }
    }

    /// The exit code that `--inherit-exit-code` takes from `last`, the run of this period.
    pub(crate) fn inherited_exit_code(&self, last: &LastRun) -> Option<u8> {
        let inherits = self.inherit_exit_code.unwrap_or(!self.repeat);
        let has_ended = !last.is_missed() && !last.is_running;
        (inherits && has_ended).then(|| last.exit_code.unwrap_or(exit::LOST))
    }

    pub(crate) fn schedule(&self) -> Result<Schedule, Failure> {
        let schedule = match (&self.cron, self.every) {
            (Some(line), _) => Schedule::cron(line),
            (None, every) => Schedule::every(every.unwrap_or_default()),
        };
        let schedule = schedule.and_then(|mut schedule| {
            if let Some(zone) = self.zone() {
                schedule = schedule.tz(&zone)?;
            }
            if let Some(late) = self.max_late {
                schedule = schedule.max_late(late)?;
            }
            // Call `due_at` once, because it rejects a date that never comes, like 30 February.
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            schedule.due_at(u64::try_from(now.as_millis()).unwrap_or(u64::MAX))?;
            Ok(schedule)
        });
        let schedule = schedule.map_err(|error| Failure::usage(error.to_string()))?;
        let schedule = schedule.retries(self.retry).lasting();
        Ok(self.retry_delay.into_iter().fold(schedule, Schedule::retry_delay))
    }

    /// The time zone: `--tz`, or else the variable `CRON_TZ` if the cron line names no zone.
    fn zone(&self) -> Option<String> {
        let inherits = self.cron.as_ref().is_some_and(|line| !line.contains("TZ="));
        let inherited = std::env::var("CRON_TZ").ok().filter(|zone| inherits && !zone.is_empty());
        self.tz.clone().or(inherited)
    }
}
