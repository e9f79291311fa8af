//! Whether the settings in the URLs are safe, and fit each other.

use super::table::{Check, Requirement};
use crate::text::span;
use crate::tools::doctor::finding::{Finding, Kind};
use crate::tools::doctor::host::{Evidence, Host};
use crate::tools::doctor::lease_rules::{self, SENTINEL_MARGIN, SLOW_FAILOVER};
use crate::tools::doctor::url;
use crate::tools::survey::Role;
use redismutex_core::text::split_hint;
use redismutex_core::{AfterRestart, Deployment};
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) static LEASE: Requirement = Requirement {
    name: "lease",
    wanted: "An `expiry` and a `longest_lease` outlast a failover",
    harm: SLOW_FAILOVER,
    checks: &[Check::whole("failover-time", lease)],
};

fn lease(evidence: Evidence<'_>) -> Option<Finding> {
    let host = evidence.hosts().find(|host| lease_rules::has_short_lease(*host))?;
    let detection = span(lease_rules::detection(host)?);
    let fact =
        format!("the URL's lease is too short for servers that notice a crash after {detection}");
    let finding = LEASE.broken(Kind::LosesLocks, &fact);
    Some(finding.with_hint("raise expiry and longest_lease").with_cures([url::cure(evidence)]))
}

pub(super) static PROTECTION: Requirement = Requirement {
    name: "protection",
    wanted: "No URL has `grant_at_once` or `after_restart=local`",
    harm: "a crash can give a lock two holders",
    checks: &[Check::one("settings", |host| host.is(Role::Primary), protection)],
};

fn protection(host: Host<'_>) -> Option<Finding> {
    let fact = match host.settings().after_restart {
        _ if host.skips_pause() => {
            "with grant_at_once, no lock waits after a restart or a failover"
        }
        Some(AfterRestart::Local) => {
            "with after_restart=local, a new client waits only 3s at a server that has lost its data"
        }
        _ => return None,
    };
    let finding = PROTECTION.broken(Kind::TwoHolders, fact);
    let hint = "remove that setting, unless running twice is harmless";
    Some(finding.with_hint(hint).with_cures([url::cure(host.evidence)]))
}

pub(super) static MARGIN: Requirement = Requirement {
    name: "margin",
    wanted: "With Sentinel but no `acknowledged_by`, a `longest_lease` is 12 seconds above `expiry`",
    harm: "a lock that a replaced primary renews can outlast the pause, and have two holders",
    checks: &[Check::one("margin", |host| host.is(Role::Primary), margin)],
};

fn margin(host: Host<'_>) -> Option<Finding> {
    if !lease_rules::lacks_margin(host, host.settings()) {
        return None;
    }
    let (lease, hint) = match host.settings().expiry {
        Some(expiry) => (
            "the URL's expiry".into(),
            format!("raise longest_lease to {}s", (expiry + SENTINEL_MARGIN).as_secs_f64()),
        ),
        None => (
            format!(
                "the default expiry of {}, of the command line and of Python's Lock,",
                span(lease_rules::LONGEST_DEFAULT_EXPIRY)
            ),
            "set expiry in the URL".into(),
        ),
    };
    let fact = format!("{lease} leaves less than {} of longest_lease", span(SENTINEL_MARGIN));
    let finding = MARGIN.broken(Kind::TwoHolders, &fact);
    Some(finding.with_hint(hint).with_cures([url::cure(host.evidence)]))
}

pub(super) static ODD_QUORUM: Requirement = Requirement {
    name: "odd-quorum",
    wanted: "A quorum has an odd number of servers, on as many hosts",
    harm: "fewer servers may fail than it seems",
    checks: &[Check::whole("quorum", |evidence| {
        let addresses: Vec<_> = evidence.survey.urls.iter().map(|url| &*url.address).collect();
        evidence.is_quorum().then(|| quorum(&addresses))
    })],
};

fn quorum(addresses: &[&str]) -> Finding {
    let hosts: BTreeSet<_> = addresses.iter().map(|address| host_in(address)).collect();
    let count = addresses.len();
    if hosts.len() < count {
        return Finding::new(Kind::Slows, "some of the nodes are on one host, and fail together");
    }
    if count.is_multiple_of(2) {
        let spare = (count - 1) / 2;
        let text = format!("{spare} of {count} nodes may fail, no more than with {}", count - 1);
        return Finding::new(Kind::Slows, text).with_hint("use an odd number");
    }
    Finding::ok(format!("a lock needs {} of {count} nodes, each on its own host", count / 2 + 1))
}

/// The host in `redis://HOST:PORT/0`.
fn host_in(address: &str) -> &str {
    let (_, rest) = address.split_once("://").unwrap_or(("", address));
    let place = rest.split('/').next().unwrap_or_default();
    place.rsplit_once(':').map_or(place, |(host, _)| host)
}

pub(super) static CHECKS: &[Check] =
    &[Check::whole("mix", uneven_quorum), Check::many("units", |it| it.is(Role::Primary), units)];

fn uneven_quorum(evidence: Evidence<'_>) -> Option<Finding> {
    let urls: Vec<_> = evidence.survey.urls.iter().map(|it| it.deployment).collect();
    let has_one_lease = urls.windows(2).all(|pair| pair[0].longest_lease == pair[1].longest_lease);
    let text = match Deployment::uneven_protection(&urls) {
        Some(warning) => split_hint(&warning).0.to_owned(),
        None if has_one_lease => return None,
        None => "the URLs of the quorum differ in longest_lease, and each server pauses by its own"
            .to_owned(),
    };
    let hint =
        "give every URL the same settings, but acknowledged_by=0 to a server without replicas";
    Some(Finding::new(Kind::Slows, text).with_hint(hint).with_cures([url::cure(evidence)]))
}

/// Warns of a time that was probably meant as milliseconds, as other locks take it.
fn units(host: Host<'_>) -> Vec<Finding> {
    /// The parameters whose usual values are far below an hour, with what a long one costs.
    const TIMES: [(&str, &str); 3] = [
        ("expiry", "a crashed holder or a failover pause can block locks"),
        ("longest_lease", "a failover pause can block new locks"),
        ("reply_timeout", "a silent server can block a call"),
    ];
    let warning = |(name, cost): (&str, &str)| {
        let number = host.evidence.urls[host.node().voter].get(name)?.parse().ok()?;
        let time = span(Duration::from_secs(number));
        let text =
            format!("times in the URL are seconds, so with {name}={number} {cost} for {time}");
        let hint = format!("write {name}={number}ms if you mean milliseconds");
        looks_like_millis(number).then(|| Finding::new(Kind::Slows, text).with_hint(hint))
    };
    TIMES.into_iter().filter_map(warning).collect()
}

/// Up to an hour, 1800 and 3600 are usually seconds, and 1500 and 3000 are not.
fn looks_like_millis(number: u64) -> bool {
    number > 3600 || number >= 1000 && number.is_multiple_of(500)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_wants_an_odd_number_on_as_many_hosts() {
        let [one, two, three] = ["redis://a:1/0", "redis://b:1/0", "redis://[::1]:1/0"];
        assert_eq!(quorum(&[one, two, three]).kind, Kind::Passed);
        assert_eq!(quorum(&[one, two]).kind, Kind::Slows);
        assert_eq!(quorum(&[one, three, "redis://[::1]:2/0"]).kind, Kind::Slows);
    }
}
