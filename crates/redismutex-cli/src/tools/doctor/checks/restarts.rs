//! Whether clients notice a restart, and how long new locks then wait.

use super::sentinels::any_confirms;
use super::table::{Check, Requirement};
use crate::text::{clean, span};
use crate::tools::doctor::finding::{Finding, Kind};
use crate::tools::doctor::host::Host;
use crate::tools::doctor::probes::opening::KeyOpening;
use crate::tools::survey::Role;
use redismutex_core::DEFAULT_EXPIRY;
use redismutex_core::protocol::failover::INFO_MAY_BE_WITHHELD;
use redismutex_core::protocol::failover::promotion::ADDRESS_MOVE;
use std::time::Duration;

const UNPLANNED: &str = "unplanned";
const HIDES_RESTARTS: &str = "INFO is refused or names no run_id or master_replid, as behind some \
    proxies. So a restart or a failover goes unnoticed, and a lock may be granted twice, to two \
    holders at once, whatever the settings";
/// Where a replica may take over, the scripts still notice a new replication id by themselves.
const HIDES_PROCESS: &str = "INFO is refused or names no run_id or master_replid, so clients may \
    miss a restart or a failover, which can give a lock two holders";
const HIDES_UPTIME: &str = "INFO is refused or shows no uptime, so no new client waits after a \
    restart, which can give a lock two holders";
const NEGATIVE_UPTIME: &str = "the uptime in INFO is negative, because the server's clock was set \
    back, so each new process takes it for just started";
/// For an INFO without `master_replid`, which a proxy may have composed.
pub(super) const DOUBTED_UPTIME: &str = "The wait after a restart needs an uptime that restarts \
    with the server, which some managed services do not show";

pub(super) static VISIBLE_RESTARTS: Requirement = Requirement {
    name: "visible-restarts",
    wanted: "No proxy hides restarts, and `INFO` shows the server's ids and uptime",
    harm: "a restart goes unnoticed, and a lock can have two holders",
    checks: &[
        Check::one(UNPLANNED, hides_restarts, |_| Some(lack_of_info(HIDES_RESTARTS))),
        Check::one("info", lacks_ids, |it| it.fails_over().then(|| lack_of_info(HIDES_PROCESS))),
        Check::one("uptime", relies_on_uptime, uptime),
    ],
};

fn lack_of_info(text: &str) -> Finding {
    let hint = format!("allow INFO, or connect to the server directly; {INFO_MAY_BE_WITHHELD}");
    Finding::new(Kind::TwoHolders, text).with_hint(hint)
}

fn lacks_ids(host: Host<'_>) -> bool {
    // Envoy passes on a server's `run_id`, but keeps the connection open when that changes.
    let has_ids = host.field("run_id").is_some() && host.field("master_replid").is_some();
    host.is_read_primary() && !has_ids && !host.skips_pause()
}

fn hides_restarts(host: Host<'_>) -> bool {
    lacks_ids(host) && !host.fails_over()
}

/// With `acknowledged_by`, a pause takes the place of the wait at a server that has just started.
fn relies_on_uptime(host: Host<'_>) -> bool {
    let waits = host.acknowledged_by() == 0 || host.settings().always_pauses();
    host.is_read_primary() && waits && !host.skips_pause()
}

fn uptime(host: Host<'_>) -> Option<Finding> {
    const GROWS: &str = "INFO shows an uptime that grows";
    let Some(seconds) = host.field("uptime_in_seconds") else {
        return Some(lack_of_info(HIDES_UPTIME));
    };
    if seconds.starts_with('-') {
        return Some(Finding::new(Kind::Slows, NEGATIVE_UPTIME).with_hint("restart the server"));
    }
    if !host.probe()?.has_growing_uptime? {
        let fact = format!("the uptime in INFO stands still at {seconds} s");
        let finding = VISIBLE_RESTARTS.broken(Kind::TwoHolders, &fact);
        return Some(finding.with_hint("connect to the server directly"));
    }
    Some(match host.field("master_replid") {
        Some(_) => Finding::ok(GROWS),
        None => Finding::new(
            Kind::Unchecked,
            format!("{GROWS}, but no master_replid. {DOUBTED_UPTIME}"),
        ),
    })
}

pub(super) static CHECKS: &[Check] = &[
    Check::one(UNPLANNED, |host| host.is_read_primary() && !hides_restarts(host), cost),
    Check::many("mix", |host| !host.skips_pause() && !hides_restarts(host), other_clients),
];

/// How long new locks wait after a crash.
fn cost(host: Host<'_>) -> Option<Finding> {
    if let Err(failure) = &host.node().as_primary()?.pause {
        return Some(Finding::unchecked(&failure.message));
    }
    if host.skips_pause() {
        return Some(Finding::ok("grant_at_once: a restart or failover pauses no new locks"));
    }
    let first_wait = wait_of_first_keys(host);
    let pause = span(first_wait.or(host.pause_length())?);
    let needed = host.acknowledged_by();
    // A failover promotes one of the replicas, so the new primary has one fewer.
    let lacks_spare = needed > 0 && host.connected().is_some_and(|it| it <= needed);
    let is_fixed = host.settings().always_pauses() || host.settings().longest_lease.is_some();
    let text = match host.fails_over() {
        _ if host.evidence.is_quorum() => {
            format!("a node that restarts accepts no new locks for {pause}")
        }
        true if lacks_spare => format!("after a crash, new locks wait for a replica, then {pause}"),
        true if first_wait.is_some() => {
            format!("after a crash and its failover, new locks wait for {pause} or longer")
        }
        true => format!("after a crash and its failover, new locks wait for {pause}"),
        false if is_fixed => format!("after a restart, new locks wait for {pause}"),
        false => format!("after a restart, new locks wait for {pause} or longer"),
    };
    Some(Finding::ok(text).with_notes(conditions_of_cost(host)?))
}

/// How long a lock with this URL's lease waits, if its key opens before the whole pause is over.
fn wait_of_first_keys(host: Host<'_>) -> Option<Duration> {
    let is_unconfirmed = host.has_sentinels() && !any_confirms(host);
    if host.probe()?.opening != KeyOpening::Early || is_unconfirmed {
        return None;
    }
    let lease = host.settings().expiry.unwrap_or_default().max(DEFAULT_EXPIRY);
    // Sentinels confirm a former primary for as long as an address takes to move.
    let wait = if host.fails_over() { lease + ADDRESS_MOVE } else { lease };
    (wait < host.pause_length()?).then_some(wait)
}

fn conditions_of_cost(host: Host<'_>) -> Option<Vec<String>> {
    let probe = host.probe()?;
    let mut notes = Vec::new();
    if wait_of_first_keys(host).is_some() {
        let whole = span(host.pause_length()?);
        notes.push(format!("keys that have had a longer lease wait for up to {whole}"));
        notes.push(format!(
            "all keys can wait for {whole} after a restart without data, and in the 70s after the \
             first lock"
        ));
    }
    if probe.opening == KeyOpening::Prevented {
        notes.push(
            "no key opens earlier, because a client has relied on the whole pause in the last two \
             days, as one with longest_lease, acknowledged_by or always_pause does"
                .into(),
        );
    }
    if !host.evidence.is_quorum() && !host.fails_over() && host.connected() > Some(0) {
        let more = span(ADDRESS_MOVE);
        notes.push(format!(
            "if this address moves to a promoted replica, they wait for {more} more"
        ));
    }
    match host.pause()?.length {
        Some(stored) if stored > probe.declared => notes.push(format!(
            "{} is the stored length, which `redismutex pause --set-length` lowers",
            span(stored)
        )),
        Some(stored) if stored < probe.declared => notes.push(format!(
            "the stored length is {} until a client with this URL, or `redismutex pause \
             --set-length`, raises it",
            span(stored)
        )),
        _ => {}
    }
    let sentinels = host.peers(Role::Sentinel);
    if 2 * sentinels.clone().filter(|it| it.facts().is_none()).count() > sentinels.count() {
        notes.push("but most Sentinels do not answer, so there may be no failover".into());
    }
    if host.falls_back() {
        notes.push("but the server refuses a part of the pause: see the row `fallback`".into());
    }
    Some(notes)
}

/// The signs of clients with other settings. A mix on different keys is safe, so it is no warning.
fn other_clients(host: Host<'_>) -> Vec<Finding> {
    let (Some(probe), Some(status)) = (host.probe(), host.pause()) else { return Vec::new() };
    let mix = |note| Finding::ok("a client has other settings than this URL").with_notes([note]);
    let mut findings: Vec<_> = probe.mixed_settings.iter().map(mix).collect();
    if probe.pauses_for_leases
        && let Some(stored) = status.length.filter(|stored| *stored > probe.declared)
    {
        let setter = status.setter.as_deref().map_or("another client".into(), clean);
        let text = format!("the whole pause lasts {}, set by {setter}", span(stored));
        let note =
            "each client raises the pause to its own expiry or longest_lease, which is normal";
        findings.push(Finding::ok(text).with_notes([note]));
    }
    findings
}
