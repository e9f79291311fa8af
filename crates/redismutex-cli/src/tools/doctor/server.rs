//! The rows that each primary has: eviction, replication, persistence, slots and the clock.
//!
//! A refused INFO or CONFIG is only a warning, as most users rightly lack these commands.

use super::finding::{Blocker, Finding, Kind, Severity};
use super::host::{Host, at_each, unchecked};
use super::requirements::{
    APPEND_ONLY, FULL_COVERAGE, LISTED_REPLICAS, MAJORITY, MIN_REPLICAS, NO_EVICTION, PROTECTION,
    READ_ONLY, SPARE_REPLICA,
};
use super::url;
use crate::server::slots::SLOTS;
use crate::text::span;
use redismutex_core::protocol::failover::{advice_without_replicas, advice_without_wait};
use std::time::Duration;

/// A smaller clock offset does not matter for the times that redismutex shows.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(500);

/// Checks that all hash slots are served. Finds nothing outside a cluster.
pub(super) fn slots<'a>(primaries: impl Iterator<Item = Host<'a>> + Clone) -> Vec<Finding> {
    const CHECK: &str = "slots";
    let served = |host: Host<'_>| match host.field("cluster_state") {
        Some(state) => Some((state == "ok", host.field("cluster_slots_ok")?.parse().ok()?)),
        // Without the cluster's state, only a gap is certain.
        None => Some((false, host.facts()?.coverage().filter(|it| !it.is_full())?.served)),
    };
    // The nodes may disagree, and one that lacks a slot refuses its locks.
    let mut views = primaries.clone().filter_map(served);
    if let Some((_, served)) = views.find(|(is_up, served)| !is_up || *served < SLOTS.into()) {
        let text = format!(
            "the cluster serves {served} of {SLOTS} slots, so locks in the others cannot be \
             acquired"
        );
        let hint = "start the servers that are down, or see `redis-cli --cluster fix`";
        return vec![Finding::remedy(Kind::Blocks(Blocker::Servers), CHECK, text).with_hint(hint)];
    }
    let first = primaries.filter(|host| served(*host).is_some()).take(1);
    let ok = || Finding::ok(CHECK, "the cluster serves all slots");
    at_each(first, |host| [FULL_COVERAGE.violation(host).unwrap_or_else(ok)])
}

pub(super) fn eviction(host: Host<'_>) -> Finding {
    let check = NO_EVICTION.check();
    if let Some(warning) = host.without_info(check, "used_memory") {
        return warning;
    }
    let Some(policy) = host.setting(NO_EVICTION.name) else {
        let text = "the server does not report its maxmemory-policy";
        return Finding::warning(Kind::Unchecked, check, text);
    };
    let Some(finding) = NO_EVICTION.violation(host) else {
        return Finding::ok(check, "noeviction: no lock is evicted");
    };
    // Only CONFIG may have shown the policy, and then the limit is unknown too.
    if host.field("maxmemory_policy").is_some() && !host.may_evict() {
        let risk = "once there is one, locks may be evicted, and get two holders";
        return Finding { text: format!("{policy}, without a memory limit: {risk}"), ..finding };
    }
    let choice = "use a separate server for locks, or accept that a full server rejects writes";
    Finding {
        level: Severity::Remedy,
        text: format!("{policy}: {}", NO_EVICTION.harm),
        hint: finding.hint.as_ref().map(|advice| format!("{choice}: {advice}")),
        ..finding
    }
}

pub(super) fn replication(host: Host<'_>) -> Finding {
    const CHECK: &str = "replication";
    if let Some(why) = host.cannot_acknowledge().filter(|_| host.acknowledged_by() > 0) {
        let text = format!("{why}, which acknowledged_by needs: no lock is granted");
        return Finding::remedy(Kind::Blocks(Blocker::Servers), CHECK, text)
            .with_hint(advice_without_wait())
            .with_cures([url::cure_without_acknowledgement(host.survey)]);
    }
    if let Some(stop) = host.node().stop() {
        return Finding::remedy(Kind::Blocks(Blocker::Servers), CHECK, &stop.message);
    }
    if let Some(warning) = host.without_info(CHECK, "role") {
        return warning;
    }
    if host.field("role") == Some("slave") {
        let finding = Finding::remedy(Kind::Blocks(Blocker::Servers), CHECK, "this is a replica");
        return finding.with_hint("connect to the primary");
    }
    let Some(connected) = host.connected() else {
        let text = "the server does not report whether it has replicas";
        return Finding::warning(Kind::Unchecked, CHECK, text);
    };
    let risk = |advice| {
        Finding::warning(Kind::TwoHolders, CHECK, format!("{}: {advice}", MIN_REPLICAS.harm))
    };
    match connected {
        _ if host.acknowledged_by() > 0 => acknowledgement(host, connected),
        0 => Finding::ok(CHECK, "no replica is connected, so none can take over"),
        _ if !host.fails_over() && !host.skips_pause() => behind_one_address(host),
        _ if host.setting(MIN_REPLICAS.name) != Some("0") => {
            Finding::ok(CHECK, "a primary that is cut off from its replicas stops locking")
        }
        _ if host.skips_pause() => risk("grant_at_once accepts that risk").breaking(&PROTECTION),
        _ => match MIN_REPLICAS.violation(host) {
            Some(finding) => Finding { text: MIN_REPLICAS.harm.into(), ..finding },
            None => risk(
                "add a second replica, because with one, any protection against that stops locks \
                 while either server is down",
            )
            .breaking(&SPARE_REPLICA),
        },
    }
}

fn behind_one_address(host: Host<'_>) -> Finding {
    let text = "there are replicas, and if one takes over this address, clients that still reach \
                the old primary can get the same locks, which gives them two holders";
    let finding = Finding::warning(Kind::TwoHolders, MAJORITY.check(), text).breaking(&MAJORITY);
    if let Some(why) = host.cannot_acknowledge() {
        return finding.with_note(format!("acknowledged_by cannot prevent that, because {why}"));
    }
    let has_spare = host.listed() > 1;
    let hint = format!(
        "set acknowledged_by={} in all clients of your keys{}. With that parameter in the URL, a \
         lock counts only once so many replicas have it",
        majority_of(host.listed()),
        if has_spare { "" } else { ", after adding a second replica as a spare" }
    );
    finding.with_hint(hint).with_cures(has_spare.then(|| url::cure_of_majority(host)))
}

/// How many of `replicas` form a majority of the servers together with their primary.
pub(super) fn majority_of(replicas: u32) -> u32 {
    replicas.div_ceil(2)
}

/// Checks that `acknowledged_by` replicas plus the primary are a majority, and that one may fail.
fn acknowledgement(host: Host<'_>, connected: u32) -> Finding {
    let check = MAJORITY.check();
    let needed = host.acknowledged_by();
    let majority = majority_of(host.listed());
    let mut fact = format!("acknowledged_by={needed} of {connected} connected");
    let (requirement, hint) = match host.listed() {
        listed if listed > connected => {
            fact += &format!(" and {listed} listed");
            (&LISTED_REPLICAS, format!("bring back {}", host.missing_replicas()))
        }
        0 => (&SPARE_REPLICA, format!("start more replicas; {}", advice_without_replicas())),
        _ if connected < needed => (&SPARE_REPLICA, "start more replicas".into()),
        _ => (&SPARE_REPLICA, "add a replica".into()),
    };
    if connected < needed {
        let text = format!("{fact}: no lock is granted");
        Finding::remedy(Kind::Blocks(Blocker::Servers), check, text)
            .breaking(requirement)
            .with_hint(hint)
    } else if needed < majority {
        let mut finding = MAJORITY.warning(Kind::TwoHolders, &fact);
        // A replica that is down must not change the exit code.
        if needed < majority_of(connected) {
            finding.level = Severity::Remedy;
        }
        finding
            .with_hint(format!("set acknowledged_by={majority}"))
            .with_cures([url::cure_of_majority(host)])
    } else if connected == needed {
        let text = format!("{fact}: no lock is granted while any server is down");
        Finding::warning(Kind::Slows, check, text).breaking(requirement).with_hint(hint)
    } else {
        Finding::ok(check, format!("{fact}: makes a majority"))
    }
}

/// Checks that this server will refuse writes once a failover has made it a replica.
pub(super) fn read_only(host: Host<'_>) -> Finding {
    let check = READ_ONLY.check();
    if host.setting(READ_ONLY.name).is_none() {
        let why = "CONFIG GET does not show replica-read-only, which should be yes";
        return Finding::unchecked(check, why);
    }
    READ_ONLY.violation(host).unwrap_or_else(|| Finding::ok(check, "replica-read-only is yes"))
}

pub(super) fn persistence(host: Host<'_>) -> Finding {
    let check = APPEND_ONLY.check();
    if let Some(warning) = host.without_info(check, "aof_enabled") {
        return warning;
    }
    if host.setting(APPEND_ONLY.name).is_none() {
        let text = "the server does not report whether it has an append-only file";
        return Finding::warning(Kind::Unchecked, check, text);
    }
    match APPEND_ONLY.violation(host) {
        Some(it) => Finding { text: format!("no append-only file: {}", APPEND_ONLY.harm), ..it },
        None => Finding::ok(check, "appendonly is yes: a restart loses only unsynced writes"),
    }
}

pub(super) fn clock(host: Host<'_>) -> Finding {
    const CHECK: &str = "clock";
    let clock = match host.node().facts.as_ref().map(|facts| &facts.clock) {
        Ok(Some(Ok(clock))) => clock,
        Ok(Some(Err(failure))) | Err(failure) => return unchecked(CHECK, "TIME", failure),
        Ok(None) => {
            return Finding::warning(Kind::Unchecked, CHECK, "the server does not report its time");
        }
    };
    // Any server time between the request and the response counts as correct.
    let behind = clock.before.duration_since(clock.server).unwrap_or_default();
    let ahead = clock.server.duration_since(clock.after).unwrap_or_default();
    let (off, word) = if behind > ahead { (behind, "behind") } else { (ahead, "ahead of") };
    if off < CLOCK_TOLERANCE {
        return Finding::ok(CHECK, "the server's clock agrees with this host's");
    }
    let text = format!(
        "the server's clock is {} {word} this host's: leases do not depend on it, but times shown \
         and REDISMUTEX_EXPIRES_AT do",
        span(off)
    );
    Finding::warning(Kind::Slows, CHECK, text).with_hint("run NTP on both")
}
