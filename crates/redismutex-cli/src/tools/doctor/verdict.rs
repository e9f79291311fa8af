//! The last line on a terminal: whether locks work, and which checks need attention.

use super::{Finding, Severity};

/// The checks that the test lock passes through.
const TEST_LOCK_CHECKS: [&str; 4] = ["acquire", "extend", "channels", "release"];

/// Each warning of a lost protection has these words, which `cargo xtask settings` checks.
const LOST_PROTECTION: &str = "two holders";

/// A reason why clients get no new locks although the test lock, which ignores pauses, works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Pause,
    /// The other shards of the cluster may work.
    ShardPause,
    /// The URL has `grant_at_once`, so the pause may not apply to it.
    SkippablePause,
    NoMajority,
}

pub(super) fn of(findings: &[Finding]) -> String {
    let errors = tally(findings, Severity::Remedy, "error to remedy", "errors to remedy");
    let warnings = tally(findings, Severity::Warning, "warning", "warnings");
    format!("{}.{errors}{warnings}", state(findings))
}

fn state(findings: &[Finding]) -> &'static str {
    let errors = || findings.iter().filter(|it| it.level == Severity::Remedy);
    let is_risk = |it: &Finding| it.level == Severity::Warning && it.text.contains(LOST_PROTECTION);
    if errors().any(|it| TEST_LOCK_CHECKS.contains(&it.check)) {
        return "The test lock failed";
    }
    match findings.iter().find_map(|it| it.obstacle) {
        Some(Obstacle::Pause) => "New locks are paused",
        Some(Obstacle::ShardPause) => "New locks are paused on at least one shard",
        Some(Obstacle::SkippablePause) => {
            "New locks are paused for clients that do not skip the pause"
        }
        Some(Obstacle::NoMajority) => "Too few nodes accept new locks",
        None if errors().next().is_some() => "Locks cannot be relied on",
        None if findings.iter().all(|it| it.check != "acquire") => "Locks could not be tested",
        None if findings.iter().any(is_risk) => "Locks work, but two holders are possible",
        None => "Locks work",
    }
}

/// A space and a sentence that counts the rows of `level` and names their checks, if it has any.
fn tally(findings: &[Finding], level: Severity, singular: &str, plural: &str) -> String {
    let rows: Vec<_> = findings.iter().filter(|it| it.level == level).collect();
    let mut titles = Vec::new();
    for row in &rows {
        if !titles.contains(&row.title()) {
            titles.push(row.title());
        }
    }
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
    fn locks_work_only_if_the_test_lock_did_and_nothing_is_in_the_way() {
        let after_acquire = |finding| state(&[Finding::ok("acquire", ""), finding]);
        let quorum = || Finding::warning("quorum", "");
        assert_eq!(after_acquire(quorum()), "Locks work");
        assert_eq!(state(&[quorum()]), "Locks could not be tested");
        let outvoted = quorum().with_obstacle(Obstacle::NoMajority);
        assert_eq!(after_acquire(outvoted), "Too few nodes accept new locks");
        assert_eq!(after_acquire(Finding::remedy("release", "")), "The test lock failed");
    }

    #[test]
    fn rows_are_counted_and_each_check_is_named_once() {
        let acl = || Finding::warning("acl", "");
        assert_eq!(
            of(&[acl(), Finding::remedy("era", ""), acl()]),
            "Locks cannot be relied on. 1 error to remedy: era. 2 warnings: acl."
        );
    }
}
