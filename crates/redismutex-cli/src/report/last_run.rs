//! The last run of a `once` key, as text and as JSON.

use super::json::unix_ms;
use crate::text;
use redismutex::LastRun;
use serde::Serialize;
use std::time::{Duration, SystemTime};

/// The `last_run` object of the JSON output. Times are Unix times by the server's clock.
#[derive(Serialize)]
pub(crate) struct LastRunJson {
    label: Option<String>,
    due_time_ms: u64,
    started_time_ms: u64,
    ran_ms: Option<u64>,
    exit_code: Option<u8>,
    tries: u32,
    running: bool,
}

impl LastRunJson {
    pub(crate) fn of(run: &LastRun) -> Self {
        Self {
            label: run.label.clone(),
            due_time_ms: unix_ms(run.due),
            started_time_ms: unix_ms(run.started),
            ran_ms: run.ended.map(|ended| unix_ms(ended).saturating_sub(unix_ms(run.started))),
            exit_code: run.exit_code,
            tries: run.tries,
            running: run.is_running,
        }
    }
}

/// Describes a run, as in `web-3:412 report, for 12s, exit code 0, 2 tries`.
pub(crate) fn sentence(run: &LastRun) -> String {
    let ended = match (took(run), run.exit_code) {
        (Some(took), Some(code)) => format!("for {}, exit code {code}", text::span(took)),
        _ => unfinished_state(run).to_owned(),
    };
    let tries = if run.tries > 1 { format!(", {} tries", run.tries) } else { String::new() };
    format!("{}, {ended}{tries}", host(run))
}

/// Whether and when `once` repeats the `LastRun`, if that has failed.
#[derive(Clone, Copy)]
pub(crate) enum Retry {
    /// `--retry` allows no more attempts.
    UsedUp,
    /// An attempt is left, and waits until this end of `--retry-delay`.
    DueAt(SystemTime),
    /// The run belongs to a later period, so no `--retry` repeats it.
    LaterPeriod,
}

/// Why `once` does not start the command after `run`.
pub(super) fn skip_reason(run: &LastRun, retry: Retry) -> String {
    let host = run.label.as_ref().map_or_else(|| host(run), |it| text::quoted(it.as_bytes()));
    let state = match run.exit_code {
        Some(0) => format!("already succeeded on {host}"),
        Some(code) => format!("already failed with exit code {code} on {host}"),
        None if run.is_running => {
            format!(
                "began on {host} and has recorded no end; it still runs, or has died and its lock \
                 has not expired yet"
            )
        }
        None => format!(
            "started on {host}, but lost its lock or died without recording a result, or succeeded \
             while Redis was unavailable"
        ),
    };
    let has_failed = run.exit_code.map_or(!run.is_running, |code| code != 0);
    match retry {
        Retry::LaterPeriod => format!(
            "a later run, due at {}, {state}; hint: check the server's clock, and that all hosts \
             use the same schedule",
            text::time(run.due)
        ),
        _ if !has_failed => format!("this period's run {state}"),
        Retry::DueAt(time) => {
            format!("this period's run {state}; the next attempt is due at {}", text::time(time))
        }
        Retry::UsedUp => {
            // A run without a result may have finished its work.
            let check = if run.exit_code.is_none() { "check what it did; " } else { "" };
            // `--retry N` allows N + 1 attempts.
            let count = run.tries;
            format!("this period's run {state}; hint: {check}to run it again, pass --retry {count}")
        }
    }
}

pub(crate) fn host(run: &LastRun) -> String {
    run.label.as_deref().map_or_else(|| "an unlabelled host".to_owned(), text::clean)
}

pub(crate) fn took(run: &LastRun) -> Option<Duration> {
    Some(run.ended?.duration_since(run.started).unwrap_or_default())
}

pub(crate) const DIED_LEGEND: &str =
    "died is a guess: the run recorded no result, but it may have succeeded";

/// Whether [`unfinished_state`] calls `run` dead, which misleads even in a pipe without its legend.
pub(crate) fn has_no_result(run: &LastRun) -> bool {
    run.exit_code.is_none() && !run.is_running
}

/// Explains [`unfinished_state`] and [`took`] to a person.
pub(crate) fn legend(run: &LastRun) -> Option<&'static str> {
    /// A shorter run has met no outage that matters.
    const LONG_RUN: Duration = Duration::from_secs(2);
    match (run.exit_code, run.is_running) {
        (None, true) => {
            Some("still running: the run's lock has not expired, but its host may have died")
        }
        (None, false) => Some(DIED_LEGEND),
        (Some(_), _) => (took(run)? >= LONG_RUN).then_some(
            "a run's time ends when Redis records its result, so an outage lengthens it",
        ),
    }
}

/// The text shown for a run that has no exit code.
pub(crate) fn unfinished_state(run: &LastRun) -> &'static str {
    if run.is_running { "still running" } else { "died" }
}
