//! The last run of a `once` key, as text and as JSON.

use super::json::unix_ms;
use crate::text;
use redismutex::LastRun;
use serde::Serialize;
use std::time::Duration;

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

pub(crate) fn host(run: &LastRun) -> String {
    run.label.as_deref().map_or_else(|| "an unlabelled host".to_owned(), text::clean)
}

pub(crate) fn took(run: &LastRun) -> Option<Duration> {
    Some(run.ended?.duration_since(run.started).unwrap_or_default())
}

/// The text shown for a run that has no exit code.
pub(crate) fn unfinished_state(run: &LastRun) -> &'static str {
    if run.is_running { "still running" } else { "died" }
}
