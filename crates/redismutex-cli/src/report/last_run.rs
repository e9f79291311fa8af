//! The last run of a period, in words and for programs.

use super::json::unix_ms;
use crate::text;
use redismutex::LastRun;
use serde::Serialize;
use std::time::Duration;

/// As programs read it. Times are Unix times by the server's clock.
#[derive(Serialize)]
pub(crate) struct LastRunJson {
    label: Option<String>,
    due_time_ms: u64,
    started_time_ms: u64,
    /// How long it took.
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

/// `web-3:412 report, for 12s, exit code 0, 2 tries`
pub(crate) fn sentence(run: &LastRun) -> String {
    let ended = match (took(run), run.exit_code) {
        (Some(took), Some(code)) => format!("for {}, exit code {code}", text::span(took)),
        _ => without_end(run).to_owned(),
    };
    let tries = if run.tries > 1 { format!(", {} tries", run.tries) } else { String::new() };
    format!("{}, {ended}{tries}", host(run))
}

/// What the host said of itself.
pub(crate) fn host(run: &LastRun) -> String {
    run.label.as_deref().map_or_else(|| "somebody".to_owned(), text::clean)
}

/// How long the run took, if it has ended.
pub(crate) fn took(run: &LastRun) -> Option<Duration> {
    Some(run.ended?.duration_since(run.started).unwrap_or_default())
}

/// What stands in place of an exit code.
pub(crate) fn without_end(run: &LastRun) -> &'static str {
    if run.is_running { "still running" } else { "died" }
}
