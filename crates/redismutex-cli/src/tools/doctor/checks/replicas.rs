//! Whether the replicas keep a replaced primary from granting locks, and can be spared.

use super::table::{Check, Requirement, read_primaries};
use crate::tools::doctor::advice::{with_reset, with_settings};
use crate::tools::doctor::finding::{Blocker, Finding, Kind};
use crate::tools::doctor::host::{Host, Protection, majority_of, unchecked};
use crate::tools::doctor::url;
use crate::tools::survey::facts::Facts;
use redismutex_core::DEFAULT_LONGEST_LEASE;
use redismutex_core::protocol::failover::{advice_without_replicas, advice_without_wait};

const ROW: &str = "replication";

pub(super) static CHECKS: &[Check] = &[Check::one(ROW, read_primaries, state)];

fn state(host: Host<'_>) -> Option<Finding> {
    if host.acknowledged_by() > 0
        && let Some(why) = host.cannot_acknowledge()
    {
        let finding =
            Finding::blocks(format!("{why}, which acknowledged_by needs: no lock is granted"));
        return Some(
            finding.with_hint(advice_without_wait()).with_cures([url::cure(host.evidence)]),
        );
    }
    if let Some(stop) = host.node().stop() {
        return Some(Finding::blocks(&stop.message));
    }
    if host.field("role") == Some("slave") {
        return Some(Finding::blocks("this is a replica").with_hint("connect to the primary"));
    }
    match &host.facts()?.info_refusal {
        _ if host.connected().is_some() => None,
        Some(refusal) => Some(unchecked("INFO", refusal)),
        None => Some(Finding::unchecked("the server does not report whether it has replicas")),
    }
}

/// Whether this is a primary whose replicas can be counted, and can do what its URL asks for.
fn has_known_replicas(host: Host<'_>) -> bool {
    host.is_read_primary() && host.connected().is_some() && !host.has_futile_acknowledgement()
}

pub(super) static MAJORITY: Requirement = Requirement {
    name: "majority",
    wanted: "An `acknowledged_by` is half of the replicas, rounded up. A quorum's server with \
             replicas needs one",
    harm: "a failover may grant a lock twice, to two holders at once",
    checks: &[Check::one(ROW, has_known_replicas, majority)],
};

fn majority(host: Host<'_>) -> Option<Finding> {
    let majority = majority_of(host.replica_count());
    let (fact, hint) = match host.protection() {
        Protection::Acknowledgement(needed) if needed < majority => {
            (acknowledgement(host), format!("set acknowledged_by={majority}"))
        }
        Protection::Acknowledgement(needed) => {
            let has_spare = host.connected()? > needed;
            return has_spare
                .then(|| Finding::ok(format!("{}: makes a majority", acknowledgement(host))));
        }
        _ if majority == 0 => {
            return Some(Finding::ok("no replica is connected, so none can take over"));
        }
        Protection::Waived => return None,
        Protection::Supervisors => {
            let risk = "a replaced primary can grant a lock to a second holder in the first \
                        seconds of a partition";
            return Some(Finding::new(Kind::Limit, format!("{risk}; {}", price(host))));
        }
        Protection::Watch => return Some(remaining_risk(host)),
        Protection::WatchTurnedOff => (
            "with acknowledged_by=0, clients go on using a primary that has been replaced".into(),
            "remove that setting, unless nothing ever promotes a replica".into(),
        ),
        Protection::UnwatchedVoter if host.cannot_acknowledge().is_none() => (
            "this server of the quorum has replicas, but no acknowledged_by".into(),
            format!(
                "set acknowledged_by={majority} in its URL, and 0 for servers without replicas"
            ),
        ),
        Protection::UnwatchedVoter | Protection::HiddenReplicas => {
            let fact = "clients cannot tell whether a replica has taken over this address";
            return Some(MAJORITY.broken(Kind::TwoHolders, fact).with_notes([price(host)]));
        }
    };
    let finding = MAJORITY.broken(Kind::TwoHolders, &fact);
    let pause = (host.protection() != Protection::WatchTurnedOff)
        .then_some("the first lock with a greater acknowledged_by can pause this server once");
    Some(finding.with_hint(hint).with_cures([url::cure(host.evidence)]).with_notes(pause))
}

/// The second holder that remains behind one address, with this number of replicas.
fn remaining_risk(host: Host<'_>) -> Finding {
    const ONE: &str = "the address still leads to the old primary on its side";
    let (replicas, case) = match host.connected().unwrap_or(0) {
        0 => ("a replica that is missing now".into(), ONE),
        1 => ("one replica".into(), ONE),
        count => (format!("{count} replicas"), "the old primary keeps one of them and its address"),
    };
    let risk = format!("with {replicas}, a partition can give a lock a second holder if {case}");
    let stop = (host.connected() > Some(1))
        .then_some("if all replicas fall silent, locks stop until one returns, or for an hour");
    Finding::new(Kind::RemainingRisk, format!("{risk}; {}", price(host))).with_notes(stop)
}

/// What the `acknowledged_by` would cost that prevents a second holder.
fn price(host: Host<'_>) -> String {
    if let Some(why) = host.cannot_acknowledge() {
        return format!("acknowledged_by cannot prevent that, because {why}");
    }
    let majority = majority_of(host.replica_count());
    let outage = match host.replica_count() - majority + 1 {
        1 => "either server is down".into(),
        down => format!("{down} replicas are down"),
    };
    format!(
        "acknowledged_by={majority} prevents that, but adds a round trip, and stops locks while \
         {outage}"
    )
}

fn acknowledgement(host: Host<'_>) -> String {
    let connected = host.connected().unwrap_or(0);
    let fact = format!("acknowledged_by={} of {connected} connected", host.acknowledged_by());
    match host.listed() {
        listed if listed > connected => format!("{fact} and {listed} listed"),
        _ => fact,
    }
}

/// The finding if `acknowledged_by` can spare no replica.
fn shortage(host: Host<'_>) -> Option<Finding> {
    let (stop, outage) = match host.evidence.is_quorum() {
        true => ("this voter grants no lock", "any of its servers is down"),
        false => ("no lock is granted", "any server is down"),
    };
    let (kind, effect) = match (host.connected()?, host.acknowledged_by()) {
        (connected, needed) if needed == 0 || connected > needed => return None,
        (connected, needed) if connected == needed => {
            (Kind::Slows, format!("{stop} while {outage}"))
        }
        _ => (Kind::Blocks(Blocker::Servers), stop.to_owned()),
    };
    Some(Finding::new(kind, format!("{}: {effect}", acknowledgement(host))))
}

pub(super) static SPARE_REPLICA: Requirement = Requirement {
    name: "spare-replica",
    wanted: "A primary has more replicas than its `acknowledged_by`",
    harm: "locks stop while one server is down",
    checks: &[Check::one(ROW, has_known_replicas, spare_replica)],
};

fn spare_replica(host: Host<'_>) -> Option<Finding> {
    let hint = match host.replica_count() {
        _ if host.listed() > host.connected()? => return None,
        0 => format!("start more replicas; {}", advice_without_replicas()),
        _ => "add a replica".into(),
    };
    Some(shortage(host)?.with_hint(hint))
}

pub(super) static LISTED_REPLICAS: Requirement = Requirement {
    name: "listed-replicas",
    wanted: "Each listed replica follows the primary. Run `SENTINEL RESET` after you replace one",
    harm: "one more failure can stop locks",
    checks: &[Check::one("partition", |it| has_known_replicas(it) && it.listed() > 0, listed)],
};

fn listed(host: Host<'_>) -> Option<Finding> {
    let connected = host.connected()?;
    if connected >= host.listed() {
        return Some(Finding::ok("no listed replica is missing"));
    }
    let lister = if host.has_sentinels() { "the Sentinels list" } else { "the cluster lists" };
    let fact =
        format!("{connected} of the {} replicas that {lister} follow the primary", host.listed());
    let finding = match shortage(host) {
        Some(finding) => finding,
        None if host.needs_confirmation() => Finding::new(
            Kind::Slows,
            format!(
                "{fact}. Locks stop if it is cut off, or alone when two of three hosts are down"
            ),
        ),
        None => LISTED_REPLICAS.broken(Kind::Slows, &fact),
    };
    let following = host.facts().map(Facts::connected_replicas).unwrap_or_default();
    let is_missing = |it: &Host<'_>| {
        !following.contains(&it.place()) && it.field("master_link_status") != Some("up")
    };
    let missing: Vec<_> = host.replicas().filter(is_missing).collect();
    let names = match missing.iter().map(|it| it.place()).collect::<Vec<_>>().join(", ") {
        names if names.is_empty() => "the missing replicas".into(),
        names => names,
    };
    if let Some(promoted) = missing.iter().find(|it| it.node().is_promoted) {
        let place = promoted.place();
        return Some(
            finding.with_hint(format!("{place} is a second primary now: make it follow again")),
        );
    }
    // After a reset, a primary with fewer replicas would seem to be complete when it is cut off.
    Some(match host.has_sentinels() && connected > 1 {
        true => with_reset(finding, host, &names),
        false => finding.with_hint(format!("bring back {names}")),
    })
}

pub(super) static MIN_REPLICAS: Requirement = Requirement {
    name: "min-replicas-to-write",
    wanted: "1 on every server, with several replicas and a `longest_lease` below 60, but no \
             `acknowledged_by`",
    harm: "a primary that is cut off from its replicas can grant locks for longer than the pause \
           allows, which gives them two holders",
    checks: &[Check::one(ROW, relies_on_min_replicas, min_replicas)],
};

fn min_replicas(host: Host<'_>) -> Option<Finding> {
    let finding = MIN_REPLICAS.broken(Kind::TwoHolders, "min-replicas-to-write is 0");
    // Each is of little use without the other.
    let settings = [(MIN_REPLICAS.name, "1"), (MAX_LAG.name, "1")];
    (MIN_REPLICAS.number_at(host)? == 0).then(|| with_settings(finding, host, &settings))
}

pub(super) static MAX_LAG: Requirement = Requirement {
    name: "min-replicas-max-lag",
    wanted: "1 on the same servers",
    harm: "a primary that is cut off goes on granting locks for that many seconds, which can give \
           them two holders",
    checks: &[Check::one(
        "lag",
        |host| relies_on_min_replicas(host) && MIN_REPLICAS.number_at(host) > Some(0),
        |host| MAX_LAG.unless_set(host, "1", Kind::TwoHolders),
    )],
};

/// The default pause outlasts a replaced primary by far. With one replica, the setting would stop
/// locks while either server is down.
fn relies_on_min_replicas(host: Host<'_>) -> bool {
    host.is_read_server()
        && host.protection() == Protection::Supervisors
        && host.settings().longest_lease.is_some_and(|it| it < DEFAULT_LONGEST_LEASE)
        && host.replica_count() > 1
}
