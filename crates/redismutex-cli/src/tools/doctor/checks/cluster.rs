//! Whether a cluster serves all locks, also through the failure of a shard.

use super::table::{Check, Requirement, read_primaries};
use crate::server::slots::SLOTS;
use crate::tools::doctor::finding::{Finding, Kind};
use crate::tools::doctor::host::Host;
use crate::tools::doctor::lease_rules::{DETECTION, SLOW_FAILOVER, detection, outlasts_failover};
use crate::tools::survey::Role;
use redismutex_core::protocol::Fault;

pub(super) static CHECKS: &[Check] = &[Check::one("slots", read_primaries, slots)];

/// The nodes may disagree, and one that lacks a slot refuses its locks.
fn slots(host: Host<'_>) -> Option<Finding> {
    let (is_up, served) = match host.field("cluster_state") {
        Some(state) => (state == "ok", host.field("cluster_slots_ok")?.parse().ok()?),
        // Without the cluster's state, only a gap is certain.
        None => (false, host.facts()?.coverage().filter(|it| !it.is_full())?.served),
    };
    if is_up && served == usize::from(SLOTS) {
        return Some(Finding::ok("the cluster serves all slots"));
    }
    let text = format!(
        "the cluster serves {served} of {SLOTS} slots, so locks in the others cannot be acquired"
    );
    let hint = "start the servers that are down, or see `redis-cli --cluster fix`";
    Some(Finding::blocks(text).with_hint(hint))
}

pub(super) static FULL_COVERAGE: Requirement = Requirement {
    name: "cluster-require-full-coverage",
    wanted: "`no` on every node of a cluster",
    harm: "while one shard is down, the others serve no locks",
    checks: &[Check::one(
        "slots",
        |host| host.is_read_server() && (host.is_cluster() || host.cluster_id().is_some()),
        |host| FULL_COVERAGE.unless_set(host, "no", Kind::Slows),
    )],
};

pub(super) static NODE_TIMEOUT: Requirement = Requirement {
    name: "cluster-node-timeout",
    wanted: "3000 on every node of a cluster, or more with longer leases",
    harm: SLOW_FAILOVER,
    checks: &[Check::one(
        "failover-time",
        |host| host.is_read_server() && host.is_cluster() && host.replica_count() > 0,
        node_timeout,
    )],
};

fn node_timeout(host: Host<'_>) -> Option<Finding> {
    if detection(host).is_some_and(|it| it <= DETECTION || outlasts_failover(host, it)) {
        return None;
    }
    NODE_TIMEOUT.unless_set(host, "3000", Kind::LosesLocks)
}

pub(super) static ONE_CLUSTER: Requirement = Requirement {
    name: "one-cluster",
    wanted: "All hosts in a cluster's URL belong to that cluster",
    harm: "clients may take the same lock in different clusters, which gives it two holders",
    checks: &[Check::one("cluster", |host| host.is(Role::Seed), foreign_seed)],
};

fn foreign_seed(seed: Host<'_>) -> Option<Finding> {
    let is_foreign = match seed.failure() {
        // The client itself rejects most strangers when it connects.
        Some(failure) => failure.has(Fault::is_from_stranger),
        None => {
            let known = seed.peers(Role::Primary).find_map(|it| it.facts()?.cluster_nodes.as_ref());
            !known?.contains(seed.cluster_id()?)
        }
    };
    let fact = "it belongs to another cluster than the one that answered";
    let hint = "name only the hosts of one cluster in the URL";
    is_foreign.then(|| ONE_CLUSTER.broken(Kind::TwoHolders, fact).with_hint(hint))
}
