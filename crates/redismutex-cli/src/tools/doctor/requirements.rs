//! The requirements of locks on servers and URLs. The checks of `doctor` and the checklist in
//! docs/operations/production.md both come from this table.

use super::cure::{Cure, advice};
use super::finding::{Finding, Kind};
use super::host::Host;
use super::url::{has_sentinels, is_cluster, outlasts_failover};
use crate::tools::survey::Role;
use redismutex_core::DEFAULT_LONGEST_LEASE;

pub(super) struct Requirement {
    /// The field `requirement` in JSON, which must not change.
    pub(super) name: &'static str,
    /// For the manual, in Markdown.
    #[cfg_attr(not(test), expect(dead_code, reason = "only the test of the checklist reads it"))]
    wanted: &'static str,
    pub(super) harm: &'static str,
    test: Test,
}

enum Test {
    Setting(&'static str, Setting),
    /// The check of this name has code of its own.
    Check(&'static str),
    /// No client can see it.
    Invisible,
}

struct Setting {
    kind: Kind,
    applies: fn(Host<'_>) -> bool,
    /// The value that cures it.
    value: &'static str,
    /// Whether another value will do.
    tolerates: fn(&str, Host<'_>) -> bool,
}

/// The time after which the manual has a silent primary replaced.
pub(super) const DETECTION_MS: u64 = 3000;
/// The `replica-priority` that Sentinel assumes for a former primary that it has not demoted yet.
const ASSUMED_PRIORITY: u64 = 100;

/// A requirement whose `name` is that of a setting.
const fn setting(
    (name, value): (&'static str, &'static str),
    wanted: &'static str,
    (check, kind): (&'static str, Kind),
    harm: &'static str,
    applies: fn(Host<'_>) -> bool,
) -> Requirement {
    let setting = Setting { kind, applies, value, tolerates: |_, _| false };
    Requirement { name, wanted, harm, test: Test::Setting(check, setting) }
}

const fn checked(
    name: &'static str,
    check: &'static str,
    wanted: &'static str,
    harm: &'static str,
) -> Requirement {
    Requirement { name, wanted, harm, test: Test::Check(check) }
}

const fn invisible(name: &'static str, wanted: &'static str, harm: &'static str) -> Requirement {
    Requirement { name, wanted, harm, test: Test::Invisible }
}

pub(super) const NO_EVICTION: Requirement = setting(
    ("maxmemory-policy", "noeviction"),
    "`noeviction` on every server",
    ("eviction", Kind::TwoHolders),
    "when memory is short, Redis evicts locks that are held, which gives them two holders",
    |host| host.is_data_server(),
);
pub(super) const APPEND_ONLY: Requirement = setting(
    ("appendonly", "yes"),
    "`yes` on every primary, and above all on one without replicas",
    ("persistence", Kind::LosesLocks),
    "a restart can lose locks that are held",
    |host| host.is(Role::Primary),
);
pub(super) const FSYNC: Requirement = setting(
    ("appendfsync", "always"),
    "`always` on a single server, and on each server of a quorum",
    ("fsync", Kind::LosesLocks),
    "a crash of the host can lose the last writes, and with them locks and records of `once`",
    relies_on_disk,
);
const FSYNC_ON_REWRITE: Requirement = setting(
    ("no-appendfsync-on-rewrite", "no"),
    "`no` on the same servers",
    ("fsync", Kind::LosesLocks),
    "Redis stops syncing while it saves, so a crash of the host can lose locks",
    relies_on_disk,
);
pub(super) const READ_ONLY: Requirement = setting(
    ("replica-read-only", "yes"),
    "`yes` on every server",
    ("read-only", Kind::TwoHolders),
    "after a failover this server still accepts writes, so a client that does not check its role \
     keeps a lock here while the new primary grants it again, which gives it two holders",
    |host| host.is_data_server(),
);
pub(super) const PRIORITY: Requirement = setting(
    ("replica-priority", "100"),
    "From 1 to 100 on every server, with Sentinel",
    ("priority", Kind::TwoHolders),
    "after two partitions Sentinel may return to a replaced primary, which grants held locks \
     without a pause, so that they have two holders",
    |host| obeys_pause_of_failover(host) && has_sentinels(host.url()),
)
.or(|value, _| value.parse().is_ok_and(|it| (1..=ASSUMED_PRIORITY).contains(&it)));
pub(super) const BACKLOG_TTL: Requirement = setting(
    ("repl-backlog-ttl", "0"),
    "0, or above `longest_lease`, on every server, with replicas",
    ("planned", Kind::TwoHolders),
    "a failover that lost locks may go unnoticed, and give them two holders",
    |host| obeys_pause_of_failover(host) && host.listed() > 0,
)
.or(outlasts_pause);
pub(super) const MIN_REPLICAS: Requirement = setting(
    ("min-replicas-to-write", "1"),
    "1 on every server, with several replicas but no `acknowledged_by`",
    ("replication", Kind::TwoHolders),
    "there are replicas, and a primary that is cut off from them goes on granting locks while its \
     successor does, which gives them two holders",
    relies_on_min_replicas,
)
.or(|value, _| value != "0");
const MAX_LAG: Requirement = setting(
    ("min-replicas-max-lag", "1"),
    "1 on the same servers",
    ("lag", Kind::TwoHolders),
    "a primary that is cut off goes on granting locks for that many seconds, which can give them \
     two holders",
    |host| relies_on_min_replicas(host) && MIN_REPLICAS.violation(host).is_none(),
);
pub(super) const FULL_COVERAGE: Requirement = setting(
    ("cluster-require-full-coverage", "no"),
    "`no` on every node of a cluster",
    ("slots", Kind::Slows),
    "while one shard is down, the others serve no locks",
    |host| host.is_data_server() && (is_cluster(host.url()) || host.in_cluster().is_some()),
);
const SLOW_FAILOVER: &str =
    "a failover takes longer than a lease lasts, so holders lose their locks";
pub(super) const NODE_TIMEOUT: Requirement = setting(
    ("cluster-node-timeout", "3000"),
    "3000 on every node of a cluster, or more with longer leases",
    ("failover-time", Kind::LosesLocks),
    SLOW_FAILOVER,
    |host| host.is_data_server() && is_cluster(host.url()) && host.listed() > 0,
)
.or(detects_in_time);
pub(super) const DOWN_AFTER: Requirement = setting(
    ("down-after-milliseconds", "3000"),
    "3000 on every Sentinel, or more with longer leases",
    ("failover-time", Kind::LosesLocks),
    SLOW_FAILOVER,
    |host| host.is(Role::Sentinel),
)
.or(detects_in_time);
pub(super) const LEASE: Requirement = checked(
    "lease",
    "failover-time",
    "`expiry` and `longest_lease` outlast a failover",
    SLOW_FAILOVER,
);
pub(super) const PROTECTION: Requirement = checked(
    "protection",
    "settings",
    "No URL has `grant_at_once` or `after_restart=local`",
    "a crash can give a lock two holders",
);
pub(super) const MARGIN: Requirement = checked(
    "margin",
    "margin",
    "With Sentinel but no `acknowledged_by`, `longest_lease` is 12 seconds above `expiry`",
    "a lock that a replaced primary renews can outlast the pause",
);
pub(super) const MAJORITY: Requirement = checked(
    "majority",
    "replication",
    "`acknowledged_by` is half of the replicas, rounded up. Behind one address, it is required",
    "a failover may grant a lock twice, to two holders at once",
);
pub(super) const SPARE_REPLICA: Requirement = checked(
    "spare-replica",
    "replication",
    "A primary that can fail over has two replicas, and more than `acknowledged_by`",
    "locks stop while one server is down, or they lack a protection",
);
pub(super) const LISTED_REPLICAS: Requirement = checked(
    "listed-replicas",
    "partition",
    "Each listed replica follows the primary. Run `SENTINEL RESET` after you replace one",
    "one more failure can stop locks",
);
pub(super) const SENTINELS: Requirement = checked(
    "sentinels",
    "sentinels",
    "Each Sentinel is up, and answers `SENTINEL MASTER`",
    "a failover may not happen, and locks can stop while a replica is down",
);
pub(super) const LISTED_SENTINELS: Requirement = checked(
    "listed-sentinels",
    "sentinels",
    "The Sentinels list no former one. Run `SENTINEL RESET` after you replace one",
    "one more failure can prevent a failover, or stop locks",
);
pub(super) const ACL: Requirement = checked(
    "acl",
    "acl",
    "Every server allows the login, `INFO`, scripts, `WAIT` and redismutex's own keys",
    "locks fail, or obey no pause",
);
pub(super) const ONE_CLUSTER: Requirement = checked(
    "one-cluster",
    "cluster",
    "All hosts in a cluster's URL belong to that cluster",
    "clients may take the same lock in different clusters, which gives it two holders",
);
pub(super) const ODD_QUORUM: Requirement = checked(
    "odd-quorum",
    "quorum",
    "A quorum has an odd number of servers, on as many hosts",
    "fewer servers may fail than it seems",
);
pub(super) const VISIBLE_RESTARTS: Requirement = checked(
    "visible-restarts",
    "unplanned",
    "No proxy hides restarts, and `INFO` shows the server's ids and uptime",
    "a restart goes unnoticed, and a lock can have two holders",
);

const SECOND_HOLDER: &str = "a lock can have two holders";
pub(super) const ALL: &[Requirement] = &[
    NO_EVICTION,
    APPEND_ONLY,
    FSYNC,
    FSYNC_ON_REWRITE,
    READ_ONLY,
    PRIORITY,
    BACKLOG_TTL,
    MIN_REPLICAS,
    MAX_LAG,
    FULL_COVERAGE,
    NODE_TIMEOUT,
    DOWN_AFTER,
    LEASE,
    PROTECTION,
    MARGIN,
    MAJORITY,
    SPARE_REPLICA,
    LISTED_REPLICAS,
    SENTINELS,
    LISTED_SENTINELS,
    ACL,
    ONE_CLUSTER,
    ODD_QUORUM,
    VISIBLE_RESTARTS,
    invisible("same-url", "Every client has the same settings", SECOND_HOLDER),
    invisible(
        "counted-replicas",
        "Behind one address, `acknowledged_by` also counts the replicas that are down",
        SECOND_HOLDER,
    ),
    invisible("provider-failover", "A provider's failover ends within a lease", SLOW_FAILOVER),
    invisible("steady-servers", "No clock jumps, and no memory snapshot is resumed", SECOND_HOLDER),
    invisible(
        "manual-failover",
        "A manual failover follows [the runbook](runbook.md)",
        SECOND_HOLDER,
    ),
    invisible(
        "code",
        "[Your code](#check-your-code) ends its work within the lock",
        "work can overlap",
    ),
];

fn relies_on_disk(host: Host<'_>) -> bool {
    host.is(Role::Primary) && !host.fails_over() && host.setting(APPEND_ONLY.name) == Some("yes")
}

fn obeys_pause_of_failover(host: Host<'_>) -> bool {
    host.is_data_server() && host.fails_over() && !host.skips_pause()
}

fn relies_on_min_replicas(host: Host<'_>) -> bool {
    obeys_pause_of_failover(host) && host.acknowledged_by() == 0 && host.listed() > 1
}

fn outlasts_pause(seconds: &str, host: Host<'_>) -> bool {
    let declared = host.url().deployment.longest_lease.unwrap_or(DEFAULT_LONGEST_LEASE);
    let stored = host.primary().pause().and_then(|it| it.length).unwrap_or_default();
    seconds.parse().is_ok_and(|ttl: u64| ttl > declared.max(stored).as_secs())
}

/// If even the manual's value is too long, the lease is at fault: see [`LEASE`].
fn detects_in_time(millis: &str, host: Host<'_>) -> bool {
    millis.parse().is_ok_and(|it| it <= DETECTION_MS || outlasts_failover(host.url(), it))
}

impl Requirement {
    const fn or(mut self, tolerates: fn(&str, Host<'_>) -> bool) -> Self {
        if let Test::Setting(_, setting) = &mut self.test {
            setting.tolerates = tolerates;
        }
        self
    }

    pub(super) fn check(&self) -> &'static str {
        match self.test {
            Test::Setting(check, _) | Test::Check(check) => check,
            Test::Invisible => "",
        }
    }

    /// A warning that this is broken, which gives the `fact` and then the harm.
    pub(super) fn warning(&self, kind: Kind, fact: &str) -> Finding {
        Finding::warning(kind, self.check(), format!("{fact}: {}", self.harm)).breaking(self)
    }

    /// The warning for a setting of `host` that is readable and wrong.
    pub(super) fn violation(&self, host: Host<'_>) -> Option<Finding> {
        let Test::Setting(_, setting) = &self.test else { return None };
        let value = host.setting(self.name)?;
        if !self.applies(host) || value == setting.value || (setting.tolerates)(value, host) {
            return None;
        }
        let finding = self.warning(setting.kind, &format!("{} is {value}", self.name));
        // Each is of little use without the other.
        let cured: &[_] = if self.name == MIN_REPLICAS.name { &[self, &MAX_LAG] } else { &[self] };
        Some(with_settings(finding, host, cured).at(&host.place()))
    }

    /// Whether this is a setting that matters at `host`.
    pub(super) fn applies(&self, host: Host<'_>) -> bool {
        matches!(&self.test, Test::Setting(_, setting) if (setting.applies)(host))
    }
}

/// Adds the hint and the cure that give `node` the wanted values of `requirements`.
pub(super) fn with_settings(
    finding: Finding,
    host: Host<'_>,
    requirements: &[&Requirement],
) -> Finding {
    let pair = |it: &&Requirement| match &it.test {
        Test::Setting(_, setting) => Some((it.name, setting.value)),
        _ => None,
    };
    let settings: Vec<_> = requirements.iter().filter_map(pair).collect();
    finding.with_hint(advice(host, &settings)).with_cures([Cure::config(host, settings)])
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/production.md");
    const HEAD: &str =
        "| Requirement | What is needed | Otherwise | Row of `doctor` |\n|---|---|---|---|\n";

    fn row(requirement: &Requirement) -> String {
        let Requirement { name, wanted, harm, test } = requirement;
        let check = match test {
            Test::Invisible => "invisible".into(),
            _ => format!("`{}`", requirement.check()),
        };
        let (initial, rest) = harm.split_at(1);
        format!("| `{name}` | {wanted}. | {}{rest}. | {check} |\n", initial.to_uppercase())
    }

    /// Set UPDATE=1 to write the table anew.
    #[test]
    fn checklist_equals_the_requirements() {
        let page = std::fs::read_to_string(PAGE).unwrap();
        let (before, rest) = page.split_once(HEAD).unwrap();
        let after = rest.lines().skip_while(|line| line.starts_with('|'));
        let after: String = after.flat_map(|line| [line, "\n"]).collect();
        let current = [before, HEAD, &ALL.iter().map(row).collect::<String>(), &after].concat();
        if std::env::var_os("UPDATE").is_some_and(|update| update == "1") {
            return std::fs::write(PAGE, current).unwrap();
        }
        assert!(page == current, "production.md is out of date; to write it: UPDATE=1");
    }
}
