//! Applies each check to each server once, without asking a server. No check sees another's
//! findings.

mod access;
mod cluster;
mod failover;
mod pause;
mod replicas;
mod restarts;
mod sentinels;
mod server;
mod settings;
mod storage;
mod table;

pub(super) use access::without_connection;
pub(super) use pause::allows_test_lock;

use super::finding::{Finding, Row, distinct};
use super::host::{Evidence, Host};
use table::{Check, Judge, Requirement};

/// In the order of the help.
static REQUIREMENTS: &[&Requirement] = &[
    &storage::NO_EVICTION,
    &storage::APPEND_ONLY,
    &storage::FSYNC,
    &storage::FSYNC_ON_REWRITE,
    &failover::READ_ONLY,
    &failover::PRIORITY,
    &failover::BACKLOG_TTL,
    &replicas::MIN_REPLICAS,
    &replicas::MAX_LAG,
    &cluster::FULL_COVERAGE,
    &cluster::NODE_TIMEOUT,
    &sentinels::DOWN_AFTER,
    &settings::LEASE,
    &settings::PROTECTION,
    &settings::MARGIN,
    &replicas::MAJORITY,
    &replicas::SPARE_REPLICA,
    &replicas::LISTED_REPLICAS,
    &sentinels::SENTINELS,
    &sentinels::LISTED_SENTINELS,
    &access::ACL,
    &server::ONE_SERVER,
    &cluster::ONE_CLUSTER,
    &settings::ODD_QUORUM,
    &restarts::VISIBLE_RESTARTS,
];

/// The checks of states and costs, which the help does not list.
static OTHER_CHECKS: &[&[Check]] = &[
    server::CHECKS,
    pause::CHECKS,
    storage::CHECKS,
    replicas::CHECKS,
    cluster::CHECKS,
    restarts::CHECKS,
    failover::CHECKS,
    settings::CHECKS,
];

/// The name and the description of each requirement, for the help and the manual page.
pub(crate) fn requirements() -> impl Iterator<Item = (&'static str, String)> {
    REQUIREMENTS.iter().map(|requirement| (requirement.name, requirement.description()))
}

pub(super) fn all(evidence: Evidence<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    for check in OTHER_CHECKS.iter().copied().flatten() {
        rows.extend(rows_of(check, None, evidence));
    }
    for Requirement { name, checks, .. } in REQUIREMENTS {
        rows.extend(checks.iter().flat_map(|check| rows_of(check, Some(name), evidence)));
    }
    rows
}

/// A finding, and its server unless it is about the whole set-up.
type Found<'a> = (Option<Host<'a>>, Finding);

fn findings<'a>(judge: &Judge, evidence: Evidence<'a>) -> Vec<Found<'a>> {
    let at = |host: Host<'a>| match judge {
        Judge::OnePerServer(applies, judge) if applies(host) => Vec::from_iter(judge(host)),
        Judge::ManyPerServer(applies, judge) if applies(host) => judge(host),
        _ => Vec::new(),
    };
    if let Judge::WholeSetUp(judge) = judge {
        return Vec::from_iter(judge(evidence).map(|finding| (None, finding)));
    }
    let found = |host| at(host).into_iter().map(move |finding| (Some(host), finding));
    evidence.hosts().flat_map(found).collect()
}

/// One row for each set of findings that read the same.
fn rows_of(check: &Check, requirement: Option<&'static str>, evidence: Evidence<'_>) -> Vec<Row> {
    let mut found = findings(&check.judge, evidence);
    let mut rows = Vec::new();
    while let Some((_, first)) = found.first() {
        let finding = first.clone();
        let alike: Vec<_> = found.extract_if(.., |(_, it)| it.reads_like(&finding)).collect();
        let hosts: Vec<_> = alike.iter().filter_map(|(host, _)| *host).collect();
        let holds_at = |primary: Host<'_>| hosts.iter().any(|it| it.at == primary.at);
        let is_general = hosts.is_empty() || evidence.primaries().all(holds_at);
        let names = distinct(hosts.iter().map(|it| it.name()));
        rows.push(Row {
            check: check.row,
            requirement: if finding.kind.is_problem() { requirement } else { None },
            servers: distinct(hosts.iter().map(|it| it.place())),
            subject: (!is_general).then(|| names.join(", ")),
            cures: distinct(alike.into_iter().flat_map(|(_, it)| it.cures)),
            finding,
        });
    }
    rows
}
