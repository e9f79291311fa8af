//! Reads the report of `doctor`, and follows its advice.

use super::{CommandOutput, call, json, path_with_server};
use serde_json::Value;
use std::process::Command;

/// The rows of `doctor`. Asserts that their kinds decide their levels and the exit code.
pub(crate) fn checked(url: &str) -> Vec<Value> {
    let said = call(url, &["doctor", "--json"]);
    let rows: Vec<_> = said.stdout.lines().map(json).collect();
    for row in &rows {
        let level = match row["kind"].as_str() {
            Some("blocks" | "two_holders") => "remedy",
            Some("loses_locks" | "slows" | "unchecked") => "warning",
            _ => "ok",
        };
        assert_eq!(row["level"], level, "{row}");
    }
    said.code(rows.iter().any(|row| row["level"] == "remedy").into());
    rows
}

/// The URLs that `doctor` offers in place of `url`.
pub(crate) fn offered_url(url: &str) -> Option<String> {
    Some(paste(cures(url).iter().find(|cure| cure.starts_with("export"))?, url))
}

/// The lines that `doctor` prints for a shell.
pub(crate) fn cures(url: &str) -> Vec<String> {
    let lists = checked(url).into_iter().flat_map(|row| row["cure"].as_array().unwrap().clone());
    lists.map(|command| command.as_str().unwrap().to_owned()).collect()
}

/// Pastes `cure` into a shell that has `url` in `REDISMUTEX_URL`. Returns that variable afterwards.
#[track_caller]
pub(crate) fn paste(cure: &str, url: &str) -> String {
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("{cure}\necho \"$REDISMUTEX_URL\"")]);
    shell.env("REDISMUTEX_URL", url).env("PATH", path_with_server());
    let said = CommandOutput::from(shell.output().unwrap()).code(0);
    // redis-cli exits with 0 after an error too.
    assert!(!said.stdout.contains("ERR"), "{cure}: {said:?}");
    said.stdout.lines().last().unwrap().to_owned()
}
