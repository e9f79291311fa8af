//! Whether a server keeps its locks: eviction, persistence and memory.

use super::table::{Check, Requirement, read_primaries, read_servers};
use crate::text::span;
use crate::tools::doctor::advice::with_settings;
use crate::tools::doctor::finding::{Finding, Kind};
use crate::tools::doctor::host::Host;

pub(super) static NO_EVICTION: Requirement = Requirement {
    name: "maxmemory-policy",
    wanted: "`noeviction` on every server",
    harm: "when memory is short, Redis evicts locks that are held, which gives them two holders",
    checks: &[Check::one("eviction", read_servers, eviction)],
};

fn eviction(host: Host<'_>) -> Option<Finding> {
    let text = match host.setting(NO_EVICTION.name) {
        None => return NO_EVICTION.unless_set(host, "noeviction", Kind::TwoHolders),
        Some("noeviction") => return Some(Finding::ok("noeviction: no lock is evicted")),
        // If only CONFIG has shown the policy, the limit is unknown too.
        Some(policy) if host.field("maxmemory_policy").is_some() && !host.may_evict() => format!(
            "{policy}, without a memory limit: once there is one, locks may be evicted, and get two \
             holders"
        ),
        Some(policy) => format!("{policy}: {}", NO_EVICTION.harm),
    };
    let cost = "without eviction a full server rejects writes, so keep locks apart from a cache";
    let finding = Finding::new(Kind::TwoHolders, text).with_notes([cost]);
    Some(with_settings(finding, host, &[(NO_EVICTION.name, "noeviction")]))
}

pub(super) static APPEND_ONLY: Requirement = Requirement {
    name: "appendonly",
    wanted: "`yes` on every primary, and above all on one without replicas",
    harm: "a restart can lose locks that are held",
    checks: &[Check::one("persistence", read_primaries, |host| {
        let ok = Finding::ok("appendonly is yes: a restart loses only unsynced writes");
        APPEND_ONLY.unless_set(host, "yes", Kind::LosesLocks).or(Some(ok))
    })],
};

pub(super) static FSYNC: Requirement = Requirement {
    name: "appendfsync",
    wanted: "`always` on a single server, and on each server of a quorum",
    harm: "a crash of the host can lose the last writes, and with them locks and records of `once`",
    checks: &[Check::one("fsync", relies_on_disk, |host| {
        FSYNC.unless_set(host, "always", Kind::LosesLocks)
    })],
};

pub(super) static FSYNC_ON_REWRITE: Requirement = Requirement {
    name: "no-appendfsync-on-rewrite",
    wanted: "`no` on the same servers",
    harm: "Redis stops syncing while it saves, so a crash of the host can lose locks",
    checks: &[Check::one("fsync", relies_on_disk, |host| {
        FSYNC_ON_REWRITE.unless_set(host, "no", Kind::LosesLocks)
    })],
};

fn relies_on_disk(host: Host<'_>) -> bool {
    host.is_read_primary() && !host.fails_over() && host.setting(APPEND_ONLY.name) == Some("yes")
}

pub(super) static CHECKS: &[Check] = &[
    Check::one("records", read_primaries, |host| host.probe()?.records.clone()),
    Check::one("cache", |host| host.is_read_primary() && !host.evidence.is_quorum(), cache),
];

/// Says what a restart costs at a server that is set up as a cache. The requirements have the
/// cures.
fn cache(host: Host<'_>) -> Option<Finding> {
    let sign = match host.setting("save") {
        _ if host.field("aof_enabled").and(host.setting(APPEND_ONLY.name))? == "yes" => {
            return None;
        }
        Some("") => "saves no data",
        _ if host.may_evict() => "evicts keys and has no append-only file",
        _ => return None,
    };
    if host.skips_pause() {
        return Some(Finding::ok("Redis is set up as a cache, and this URL skips the pause"));
    }
    let or_longer = match host.settings().longest_lease {
        Some(_) => "",
        None => ", or for the longest expiry or timeout of its locks, up to a minute",
    };
    let pause = span(host.pause_length()?);
    let text = format!("Redis {sign}, and a restart can pause new locks for {pause}{or_longer}");
    let note = "appendonly keeps locks, but does not shorten the pause";
    Some(Finding::new(Kind::Slows, text).with_notes([note]))
}
