//! Checks server settings: eviction, replication, persistence, slot coverage and the clock.
//!
//! A refused INFO or CONFIG is only a warning, as most users rightly lack these commands.

use super::info::{InfoReply, unchecked};
use super::{Finding, Severity, commands, records, string_of};
use crate::server::shard::may_be_node;
use crate::server::slots::{SLOTS, SlotCoverage};
use crate::text::span;
use redismutex::Value;
use redismutex::blocking::Server;
use std::time::{Duration, SystemTime};

/// A smaller clock offset does not matter for the times that redismutex shows.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(500);

/// Checks each named server. A finding that is equal on all servers is reported once.
/// `is_one_address`: the URL names a single server. `skips_pause`: it asks for `grant_at_once`.
pub(super) fn examine(
    servers: &[(String, Server)],
    acknowledged_by: u32,
    is_one_address: bool,
    skips_pause: bool,
) -> Vec<Finding> {
    type Check<'a> = &'a dyn Fn(&Server) -> Vec<Finding>;
    let checks: [Check<'_>; 7] = [
        &commands::examine,
        &|server| vec![eviction(server)],
        &|server| records::examine(server).into_iter().collect(),
        &|server| vec![replication(server, acknowledged_by, is_one_address, skips_pause)],
        &|server| vec![read_only(server)],
        &|server| vec![persistence(server)],
        &|server| vec![clock(server)],
    ];
    let mut findings = Vec::new();
    for check in checks {
        let found = servers.iter().map(|(name, server)| (name.clone(), check(server)));
        findings.extend(merged(found.collect()));
    }
    // The nodes may disagree, and one that lacks a slot refuses its locks.
    let views: Vec<_> = servers.iter().filter_map(|(_, server)| slots(server)).collect();
    let outage = views.iter().find(|it| it.level == Severity::Remedy);
    findings.extend(outage.or(views.first()).cloned());
    findings
}

/// The findings of the named servers: once if they are equal on all, or else with each name.
pub(super) fn merged(mut found: Vec<(String, Vec<Finding>)>) -> Vec<Finding> {
    if found.windows(2).all(|pair| pair[0].1 == pair[1].1) {
        return found.pop().unwrap_or_default().1;
    }
    let named = |(name, all): (String, Vec<Finding>)| all.into_iter().map(move |it| it.of(&name));
    found.into_iter().flat_map(named).collect()
}

/// The node's own `host:port` in CLUSTER NODES.
pub(super) fn name_in_cluster(server: &Server) -> Option<String> {
    let nodes = string_of(&server.command(&["CLUSTER", "NODES"]).ok()?)?;
    let mut nodes = nodes.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    let own = nodes.find(|fields| fields.get(2).is_some_and(|flags| flags.contains("myself")))?;
    Some(own[1].split('@').next()?.to_owned())
}

/// Checks that all hash slots are served. `None` if the server is not in a cluster.
fn slots(server: &Server) -> Option<Finding> {
    const CHECK: &str = "slots";
    const COVERAGE: &str = "cluster-require-full-coverage";
    if !may_be_node(server) {
        return None;
    }
    let info = server.command(&["CLUSTER", "INFO"]).ok().and_then(|it| string_of(&it));
    let (is_up, served) = match info.map(InfoReply) {
        Some(info) => (
            info.field("cluster_state") == Some("ok"),
            info.field("cluster_slots_ok")?.parse().ok()?,
        ),
        // Without the cluster's state, only a gap is certain.
        None => (false, SlotCoverage::at(server).filter(|it| !it.is_full())?.served),
    };
    if !is_up || served < SLOTS.into() {
        let text = format!(
            "the cluster serves {served} of {SLOTS} slots, so locks in the others cannot be \
             acquired; hint: start the servers that are down, or see `redis-cli --cluster fix`"
        );
        return Some(Finding::remedy(CHECK, text));
    }
    if configured(server, COVERAGE).as_deref() == Some("yes") {
        let text = format!(
            "while one shard is down, the others serve no locks; hint: CONFIG SET {COVERAGE} no"
        );
        return Some(Finding::warning(CHECK, text));
    }
    Some(Finding::ok(CHECK, "the cluster serves all slots"))
}

fn eviction(server: &Server) -> Finding {
    const CHECK: &str = "eviction";
    let memory = match InfoReply::section(server, "memory", CHECK) {
        Ok(memory) => memory,
        Err(warning) => return warning,
    };
    let policy = memory.field("maxmemory_policy").map(str::to_owned);
    let policy = policy.or_else(|| configured(server, "maxmemory-policy"));
    let limited = memory.field("maxmemory") != Some("0");
    match (policy.as_deref(), limited) {
        (None, _) => Finding::warning(CHECK, "the server does not report its maxmemory-policy"),
        (Some("noeviction"), _) => Finding::ok(CHECK, "noeviction: no lock is evicted"),
        (Some(policy), false) => Finding::warning(
            CHECK,
            format!(
                "{policy}, without a memory limit: once there is one, locks may be evicted, and \
                 get two holders"
            ),
        ),
        (Some(policy), true) => Finding::remedy(
            CHECK,
            format!(
                "{policy}: when memory is short, Redis evicts locks that are held, which gives \
                 them two holders; hint: use a separate server for locks, or accept that a full \
                 server rejects writes: {}",
                advice(Some(server), &[("maxmemory-policy", "noeviction")])
            ),
        ),
    }
}

pub(super) fn configured(server: &Server, name: &str) -> Option<String> {
    let reply = server.command(&["CONFIG", "GET", name]).ok()?;
    let Value::List(pair) = reply else { return None };
    string_of(pair.get(1)?)
}

/// How to change `settings`, each a name and a value. A managed server refuses CONFIG.
pub(super) fn advice(server: Option<&Server>, settings: &[(&str, &str)]) -> String {
    let joined = |between: &str| {
        let each = settings.iter().map(|(name, value)| format!("{name}{between}{value}"));
        each.collect::<Vec<_>>().join(", and ")
    };
    match server.and_then(|server| configured(server, settings.first()?.0)) {
        Some(_) => {
            format!("CONFIG SET {}, and keep that in the server's configuration", joined(" "))
        }
        None => format!(
            "set {} in your provider's settings, or in the server's configuration file",
            joined(" to ")
        ),
    }
}

fn replication(
    server: &Server,
    acknowledged_by: u32,
    is_one_address: bool,
    skips_pause: bool,
) -> Finding {
    const CHECK: &str = "replication";
    const RISK: &str = "there are replicas, and a primary that is cut off from them goes on \
                        granting locks while its successor does, which gives them two holders";
    let info = match InfoReply::section(server, "replication", CHECK) {
        Ok(info) => info,
        Err(warning) => return warning,
    };
    match (info.field("role"), info.field("connected_slaves")) {
        (Some("slave"), _) => {
            Finding::remedy(CHECK, "this is a replica; hint: connect to the primary")
        }
        (_, Some(count)) if acknowledged_by > 0 => {
            acknowledgement(CHECK, count.parse().unwrap_or(0), acknowledged_by)
        }
        (_, Some("0")) => Finding::ok(CHECK, "no replica is connected, so none can take over"),
        (_, Some(count)) if is_one_address && !skips_pause => Finding::warning(
            CHECK,
            format!(
                "there are replicas, and if one takes over this address, clients that still reach \
                 the old primary get the same locks, which gives them two holders; hint: set \
                 acknowledged_by={} in all clients of your keys{}. With that parameter in the URL, \
                 a lock counts only once so many replicas have it",
                majority_of(count.parse().unwrap_or(1)),
                if count == "1" { ", after adding a second replica as a spare" } else { "" }
            ),
        ),
        // INFO has this field only if `min-replicas-to-write` is set.
        (_, Some(_)) if info.field("min_slaves_good_slaves").is_some() => {
            Finding::ok(CHECK, "a primary that is cut off from its replicas stops locking")
        }
        (_, Some(count)) => {
            let advice = match count {
                _ if skips_pause => "grant_at_once accepts that risk",
                "1" => {
                    "add a second replica, because with one, any protection against that stops \
                        locks while either server is down"
                }
                _ => &advice(
                    Some(server),
                    &[("min-replicas-to-write", "1"), ("min-replicas-max-lag", "1")],
                ),
            };
            Finding::warning(CHECK, format!("{RISK}: {advice}"))
        }
        (_, None) => Finding::warning(CHECK, "the server does not report whether it has replicas"),
    }
}

/// Checks that this server will refuse writes once a failover has made it a replica.
fn read_only(server: &Server) -> Finding {
    const CHECK: &str = "read-only";
    match configured(server, "replica-read-only").as_deref() {
        Some("yes") => Finding::ok(CHECK, "replica-read-only is yes"),
        Some(_) => Finding::warning(
            CHECK,
            "replica-read-only is no: after a failover this server still accepts writes, so a \
             client that does not check its role keeps a lock here while the new primary grants \
             it again, which gives it two holders; hint: CONFIG SET replica-read-only yes, also on \
             the replicas",
        ),
        None => Finding::warning(
            CHECK,
            "could not be checked: CONFIG GET does not show replica-read-only, which should be yes",
        ),
    }
}

/// How many of `replicas` form a majority of the servers together with their primary.
pub(super) fn majority_of(replicas: u32) -> u32 {
    replicas.div_ceil(2)
}

/// Checks that `needed` replicas plus the primary are a majority, and that one server may fail.
fn acknowledgement(check: &'static str, replicas: u32, needed: u32) -> Finding {
    let message = |what: &str| format!("acknowledged_by={needed} of {replicas} connected: {what}");
    let majority = majority_of(replicas);
    if replicas < needed {
        Finding::remedy(check, message("no lock is granted; hint: start more replicas"))
    } else if needed < majority {
        let what = format!(
            "a failover may grant a lock twice, to two holders at once; hint: set \
             acknowledged_by={majority}"
        );
        Finding::remedy(check, message(&what))
    } else if replicas == needed {
        Finding::warning(
            check,
            message("no lock is granted while any server is down; hint: add a replica"),
        )
    } else {
        Finding::ok(check, message("makes a majority"))
    }
}

fn persistence(server: &Server) -> Finding {
    const CHECK: &str = "persistence";
    let info = match InfoReply::section(server, "persistence", CHECK) {
        Ok(info) => info,
        Err(warning) => return warning,
    };
    match info.field("aof_enabled") {
        Some("1") => Finding::ok(CHECK, "appendonly is yes: a restart loses only unsynced writes"),
        Some(_) => Finding::warning(
            CHECK,
            format!(
                "no append-only file: a restart can lose locks that are held; hint: {}",
                advice(Some(server), &[("appendonly", "yes")])
            ),
        ),
        None => {
            Finding::warning(CHECK, "the server does not report whether it has an append-only file")
        }
    }
}

fn clock(server: &Server) -> Finding {
    const CHECK: &str = "clock";
    let before = SystemTime::now();
    let time = server.command(&[b"TIME"]);
    let after = SystemTime::now();
    let server = match time {
        Ok(reply) => parse_time(&reply),
        Err(error) => return unchecked(CHECK, "TIME", &error),
    };
    let Some(server) = server else {
        return Finding::warning(CHECK, "the server does not report its time");
    };
    // Any server time between the request and the response counts as correct.
    let behind = before.duration_since(server).unwrap_or_default();
    let ahead = server.duration_since(after).unwrap_or_default();
    let (off, word) = if behind > ahead { (behind, "behind") } else { (ahead, "ahead of") };
    if off < CLOCK_TOLERANCE {
        return Finding::ok(CHECK, "the server's clock agrees with this host's");
    }
    Finding::warning(
        CHECK,
        format!(
            "the server's clock is {} {word} this host's: leases do not depend on it, but times \
             shown and REDISMUTEX_EXPIRES_AT do; hint: run NTP on both",
            span(off)
        ),
    )
}

fn parse_time(reply: &Value) -> Option<SystemTime> {
    let Value::List(parts) = reply else { return None };
    let number = |at: usize| string_of(parts.get(at)?)?.parse().ok();
    let (seconds, micros) = (number(0)?, number(1)?);
    let fraction = Duration::from_micros(micros);
    // Envoy answers TIME itself, with the whole time in place of the fraction.
    if fraction >= Duration::from_secs(1) {
        return None;
    }
    let since = Duration::from_secs(seconds).checked_add(fraction)?;
    SystemTime::UNIX_EPOCH.checked_add(since)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgement_wants_a_majority_and_a_spare_replica() {
        let of_one = [0, 1, 2, 3].map(|replicas| acknowledgement("", replicas, 1).level_name());
        assert_eq!(of_one, ["remedy", "warning", "ok", "remedy"]);
        assert_eq!(acknowledgement("", 4, 2).level_name(), "ok");
    }

    #[test]
    fn time_is_read_to_the_microsecond() {
        let reply = Value::List(vec![Value::Bytes(b"5".to_vec()), Value::Bytes(b"7".to_vec())]);
        let since = parse_time(&reply).unwrap().duration_since(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(since, Duration::from_micros(5_000_007));
    }

    #[test]
    fn time_with_a_fraction_above_a_second_is_rejected() {
        let parts = ["1798700000", "1798700000000007"].map(|it| Value::Bytes(it.into()));
        assert_eq!(parse_time(&Value::List(parts.into())), None);
    }
}
