//! Whether clients notice a failover, and whether a planned one needs a pause.

use super::table::{Check, Requirement, read_servers};
use crate::text::span;
use crate::tools::doctor::finding::{Finding, Kind};
use crate::tools::doctor::host::Host;
use crate::tools::survey::facts::Clock;
use redismutex_core::DEFAULT_LONGEST_LEASE;
use redismutex_core::protocol::failover::proof::MAX_CLOCK_LEAD;
use std::time::Duration;

const PLANNED: &str = "planned";
/// The `replica-priority` that Sentinel assumes for a former primary that it has not demoted yet.
const ASSUMED_PRIORITY: u64 = 100;

pub(super) static READ_ONLY: Requirement = Requirement {
    name: "replica-read-only",
    wanted: "`yes` on every server",
    harm: "after a failover this server still accepts writes, so a client that does not check its \
           role keeps a lock here while the new primary grants it again, which gives it two holders",
    checks: &[Check::one("read-only", read_servers, |host| {
        let ok = Finding::ok("replica-read-only is yes");
        READ_ONLY.unless_set(host, "yes", Kind::TwoHolders).or(Some(ok))
    })],
};

pub(super) static PRIORITY: Requirement = Requirement {
    name: "replica-priority",
    wanted: "From 1 to 100 on every server, with Sentinel",
    harm: "after two partitions Sentinel may return to a replaced primary, which grants held locks \
           without a pause, so that they have two holders",
    checks: &[Check::one("priority", |it| obeys_pause(it) && it.has_sentinels(), priority)],
};

fn priority(host: Host<'_>) -> Option<Finding> {
    match PRIORITY.number_at(host) {
        Some(1..=ASSUMED_PRIORITY) => None,
        _ => PRIORITY.unless_set(host, "100", Kind::TwoHolders),
    }
}

pub(super) static BACKLOG_TTL: Requirement = Requirement {
    name: "repl-backlog-ttl",
    wanted: "0, or above `longest_lease`, on every server, with replicas",
    harm: "a failover that lost locks may go unnoticed, and give them two holders",
    checks: &[Check::one(PLANNED, |it| obeys_pause(it) && it.replica_count() > 0, backlog_ttl)],
};

fn backlog_ttl(host: Host<'_>) -> Option<Finding> {
    let declared = host.settings().longest_lease.unwrap_or(DEFAULT_LONGEST_LEASE);
    let pause = declared.max(host.primary().pause_length().unwrap_or_default());
    if BACKLOG_TTL.number_at(host) > Some(pause.as_secs()) {
        return None;
    }
    let note = format!("any time above the pause of {} will do too", span(pause));
    Some(BACKLOG_TTL.unless_set(host, "0", Kind::TwoHolders)?.with_notes([note]))
}

/// Whether clients obey the pause of a failover to this server, or away from it.
fn obeys_pause(host: Host<'_>) -> bool {
    host.is_read_server() && host.fails_over() && !host.skips_pause()
}

pub(super) static CHECKS: &[Check] =
    &[Check::many(PLANNED, |it| obeys_pause(it) && it.pause().is_some(), planned)];

/// The clock of a server that shows all that the proof of a failover needs.
fn proving_clock(host: Host<'_>) -> Option<&Clock> {
    host.field("run_id")?;
    host.facts()?.clock.as_ref()?.as_ref().ok()
}

/// Checks what the proof of a lossless failover needs.
fn planned(primary: Host<'_>) -> Vec<Finding> {
    let (Some(connected), Some(clock)) = (primary.connected(), proving_clock(primary)) else {
        return vec![Finding::unchecked("the primary does not answer INFO and TIME")];
    };
    if connected == 0 {
        return vec![Finding::ok("no replica is connected, so none can take over")];
    }
    let pause = span(primary.pause_length().unwrap_or_default());
    let may_block = format!("a planned failover may block new locks for {pause}");
    let mut problems = Vec::new();
    let offsets = primary.replicas().filter_map(proving_clock).map(|it| it.least_offset(clock));
    // A cluster may name one replica by two addresses, of which one suffices.
    if offsets.clone().count() < connected as usize {
        for replica in primary.replicas().filter(|it| proving_clock(*it).is_none()) {
            let (kind, why) = match replica.failure() {
                Some(failure) if failure.is_outage => (Kind::Unchecked, &*failure.message),
                Some(failure) => (Kind::Slows, &*failure.message),
                None => (Kind::Slows, "it refuses one of them"),
            };
            let text = format!(
                "{may_block}: its proof needs INFO and TIME at each replica with this login, and \
                 {} fails: {why}",
                replica.place()
            );
            problems.push(Finding::new(kind, text));
        }
    }
    problems.extend(offsets.max().and_then(|offset| differing_clock(offset, &may_block)));
    if problems.is_empty() {
        problems.push(Finding::ok("a failover by the runbook's steps needs no pause"));
    }
    problems
}

fn differing_clock(offset: Duration, harm: &str) -> Option<Finding> {
    if offset <= MAX_CLOCK_LEAD {
        return None;
    }
    let text = format!(
        "{harm}: a replica's clock differs by {} ms, and the proof allows {} ms",
        offset.as_millis(),
        MAX_CLOCK_LEAD.as_millis()
    );
    Some(Finding::new(Kind::Slows, text).with_hint("run NTP on all servers"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;

    #[test]
    fn clocks_that_differ_prevent_the_proof() {
        let at = |millis| SystemTime::UNIX_EPOCH + Duration::from_millis(millis);
        let primary = Clock { before: at(1000), server: at(1000), after: at(1000) };
        // The replica's reply takes 10 ms, which counts in its favour.
        let finding = |server| {
            let replica = Clock { before: at(2000), server: at(server), after: at(2010) };
            differing_clock(replica.least_offset(&primary), "")
        };
        assert!(finding(2060).is_none() && finding(1950).is_none());
        for server in [2061, 1949] {
            assert!(finding(server).unwrap().text.contains("differs by 51 ms"));
        }
    }
}
