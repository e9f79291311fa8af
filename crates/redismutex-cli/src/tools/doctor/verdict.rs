//! Whether locks work, and which checks need attention.

use super::finding::{Blocker, Kind, Level, Row, distinct};

/// The state, and the counts of `rows`, which include the worst.
pub(super) fn of(rows: &[&Row]) -> String {
    let errors = tally(rows, Level::Remedy, "error to remedy", "errors to remedy");
    let warnings = tally(rows, Level::Warning, "warning", "warnings");
    format!("{}.{errors}{warnings}", state(worst(rows)))
}

pub(super) fn worst(rows: &[&Row]) -> Kind {
    rows.iter().map(|row| row.kind()).max().unwrap_or(Kind::Passed)
}

pub(super) fn state(worst: Kind) -> &'static str {
    match worst {
        Kind::Blocks(Blocker::TestLock) => "The test lock failed",
        Kind::Blocks(Blocker::NoMajority) => "Too few nodes accept new locks",
        Kind::Blocks(Blocker::Servers) => "New locks are refused",
        Kind::Blocks(Blocker::Pause) => "New locks are paused",
        Kind::Blocks(Blocker::KeyPause) => "New locks are paused on keys with longer leases",
        Kind::Blocks(Blocker::ShardPause) => "New locks are paused on at least one shard",
        Kind::Blocks(Blocker::SkippablePause) => {
            "New locks are paused for clients that do not skip the pause"
        }
        Kind::TwoHolders => "Locks work, but two holders are possible",
        Kind::LosesLocks => "Locks work, but a restart or a failover can end them",
        Kind::Slows | Kind::Unchecked | Kind::RemainingRisk | Kind::Limit | Kind::Passed => {
            "Locks work"
        }
    }
}

/// A space and a sentence that counts the rows of `level` and names their checks, if it has any.
fn tally(rows: &[&Row], level: Level, singular: &str, plural: &str) -> String {
    let rows: Vec<_> = rows.iter().filter(|row| row.kind().level() == level).collect();
    let titles = distinct(rows.iter().map(|row| row.title())).join(", ");
    match rows.len() {
        0 => String::new(),
        1 => format!(" 1 {singular}: {titles}."),
        count => format!(" {count} {plural}: {titles}."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::doctor::finding::Finding;

    #[test]
    fn verdict_is_the_worst_kind_and_names_each_check_once() {
        let row = |check, kind| Row::general(check, Finding::new(kind, "two holders"));
        let acl = row("acl", Kind::Slows);
        assert_eq!(of(&[&acl]), "Locks work. 1 warning: acl.");
        assert_eq!(
            of(&[&acl, &row("era", Kind::TwoHolders), &acl]),
            "Locks work, but two holders are possible. 1 error to remedy: era. 2 warnings: acl."
        );
    }
}
