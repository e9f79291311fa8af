//! Whether locks work, and which checks need attention.

use super::finding::{Blocker, Finding, Kind, Severity, add_new};

pub(super) fn of(findings: &[Finding]) -> String {
    counting(findings, &findings.iter().collect::<Vec<_>>())
}

/// The verdict on all `findings`, which counts only those among `rows`.
pub(super) fn counting(findings: &[Finding], rows: &[&Finding]) -> String {
    let errors = tally(rows, Severity::Remedy, "error to remedy", "errors to remedy");
    let warnings = tally(rows, Severity::Warning, "warning", "warnings");
    format!("{}.{errors}{warnings}", state(findings))
}

/// The worst kind of finding, in words.
pub(super) fn state(findings: &[Finding]) -> &'static str {
    match findings.iter().filter_map(|it| it.kind).max() {
        Some(Kind::Blocks(Blocker::TestLock)) => "The test lock failed",
        Some(Kind::Blocks(Blocker::Pause)) => "New locks are paused",
        Some(Kind::Blocks(Blocker::ShardPause)) => "New locks are paused on at least one shard",
        Some(Kind::Blocks(Blocker::SkippablePause)) => {
            "New locks are paused for clients that do not skip the pause"
        }
        Some(Kind::Blocks(Blocker::NoMajority)) => "Too few nodes accept new locks",
        _ if findings.iter().any(|it| it.level == Severity::Remedy) => "Locks cannot be relied on",
        Some(Kind::Blocks(Blocker::Servers)) => "New locks are refused",
        _ if findings.iter().all(|it| it.check != "acquire") => "Locks could not be tested",
        Some(Kind::TwoHolders) => "Locks work, but two holders are possible",
        Some(Kind::LosesLocks) => "Locks work, but a restart or a failover can end them",
        Some(Kind::Slows | Kind::Unchecked | Kind::Inherent) | None => "Locks work",
    }
}

/// A space and a sentence that counts the rows of `level` and names their checks, if it has any.
fn tally(findings: &[&Finding], level: Severity, singular: &str, plural: &str) -> String {
    let rows: Vec<_> = findings.iter().filter(|it| it.level == level).collect();
    let mut titles = Vec::new();
    add_new(&mut titles, rows.iter().map(|row| row.title()));
    let titles = titles.join(", ");
    match rows.len() {
        0 => String::new(),
        1 => format!(" 1 {singular}: {titles}."),
        count => format!(" {count} {plural}: {titles}."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdict_is_the_worst_kind_whatever_the_words() {
        let quorum = |kind| Finding::warning(kind, "quorum", "two holders");
        let after_acquire = |kind| state(&[Finding::ok("acquire", ""), quorum(kind)]);
        assert_eq!(after_acquire(Kind::Slows), "Locks work");
        assert_eq!(after_acquire(Kind::TwoHolders), "Locks work, but two holders are possible");
        assert_eq!(state(&[quorum(Kind::Slows)]), "Locks could not be tested");
        let outvoted = Kind::Blocks(Blocker::NoMajority);
        assert_eq!(after_acquire(outvoted), "Too few nodes accept new locks");
        assert_eq!(after_acquire(Kind::Blocks(Blocker::TestLock)), "The test lock failed");
    }

    #[test]
    fn rows_are_counted_and_each_check_is_named_once() {
        let acl = || Finding::warning(Kind::Slows, "acl", "");
        assert_eq!(
            of(&[acl(), Finding::remedy(Kind::TwoHolders, "era", ""), acl()]),
            "Locks cannot be relied on. 1 error to remedy: era. 2 warnings: acl."
        );
    }
}
