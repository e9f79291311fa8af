//! Reads the expected outcomes from the manual.

use crate::calls::Lock;

const PAGE: &str = include_str!("../../../../docs/concepts/pause.md");
const HEADER: &str = "| the server | a free lock | a busy lock |";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Taken,
    Busy,
    /// The work runs without its lock.
    Runs,
    Error,
}

/// The state of the server, and the outcomes for a free and a busy lock.
pub(crate) fn rows() -> impl Iterator<Item = [&'static str; 3]> {
    let lines = PAGE.lines().skip_while(|line| *line != HEADER).skip(2);
    lines.take_while(|line| line.starts_with('|')).map(|line| {
        let columns: Vec<_> = line.trim_matches('|').split('|').map(str::trim).collect();
        columns.try_into().unwrap()
    })
}

pub(crate) fn outcome(row: &str, lock: Lock) -> Outcome {
    let [_, free, busy] = rows().find(|it| it[0] == row).unwrap();
    let text = match lock {
        Lock::Free => free,
        Lock::Busy => busy,
    };
    match text {
        "is taken" => Outcome::Taken,
        "is busy" => Outcome::Busy,
        "the work runs" => Outcome::Runs,
        "an error" => Outcome::Error,
        other => panic!("the manual has an unknown outcome: {other}"),
    }
}
