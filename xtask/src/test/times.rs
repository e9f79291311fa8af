//! The table of each step's time, which ends a run.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::{LazyLock, Mutex};
use std::time::Instant;

use crate::run::{self, Result, StepTime};

/// Names a file that gets the table instead. `.ci/run` prints those of all its commands at its end.
const FILE_VARIABLE: &str = "XTASK_TIMES";

static START: LazyLock<Instant> = LazyLock::new(Instant::now);
static ROWS: Mutex<Vec<Row>> = Mutex::new(Vec::new());

struct Row {
    step: &'static str,
    began_at_seconds: u64,
    time: StepTime,
    has_passed: bool,
}

/// Runs `action` as the step `step`, and keeps its time for the table.
pub(super) fn measure(step: &'static str, action: fn() -> Result) -> Result {
    let began_at_seconds = START.elapsed().as_secs();
    let (outcome, time) = run::timed_step(step, action);
    let row = Row { step, began_at_seconds, time, has_passed: outcome.is_ok() };
    ROWS.lock().expect("no step panics").push(row);
    outcome
}

pub(super) fn report(command: &str) -> Result {
    let table = table(command, &mut ROWS.lock().expect("no step panics"));
    let Some(file) = std::env::var_os(FILE_VARIABLE) else {
        print!("{table}");
        return Ok(());
    };
    let file = Path::new(&file);
    run::write(file, run::read_text(file)? + &table)
}

fn table(command: &str, rows: &mut [Row]) -> String {
    rows.sort_by_key(|row| row.began_at_seconds);
    let mut table = format!("\n{command:<22} {:>7} {:>7} {:>7}\n", "began", "took", "CPU");
    for Row { step, began_at_seconds, time, has_passed } in &*rows {
        let cpu = time.cpu_seconds.map(|seconds| format!(" {seconds:>5} s")).unwrap_or_default();
        let verdict = if *has_passed { "" } else { "  FAILED" };
        let seconds = time.seconds;
        writeln!(table, "  {step:<20} {began_at_seconds:>5} s {seconds:>5} s{cpu}{verdict}")
            .expect("a string takes any text");
    }
    table
}

#[cfg(test)]
mod tests {
    use super::{Row, StepTime, table};

    #[test]
    fn steps_are_listed_as_they_began_with_their_failures() {
        let row = |step, began_at_seconds, has_passed| {
            let time = StepTime { seconds: 30, cpu_seconds: Some(7) };
            Row { step, began_at_seconds, time, has_passed }
        };
        let table = table("ci", &mut [row("rust", 120, false), row("build", 0, true)]);
        let words: Vec<_> = table.split_whitespace().collect();
        let expected = "ci began took CPU build 0 s 30 s 7 s rust 120 s 30 s 7 s FAILED";
        assert_eq!(words.join(" "), expected);
    }
}
