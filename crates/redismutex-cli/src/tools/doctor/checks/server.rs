//! Whether each server answers, would grant a lock, and has this host's time.

use super::table::{Check, Requirement, read_primaries};
use crate::text::{clean, span};
use crate::tools::doctor::finding::{Finding, Kind};
use crate::tools::doctor::host::{Evidence, Host, TestLock, unchecked};
use crate::tools::survey::Role;
use crate::tools::survey::readiness::{Readiness, readiness};
use std::time::Duration;

/// A smaller clock offset does not matter for the times that redismutex shows.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(500);

pub(super) static CHECKS: &[Check] = &[
    Check::whole("server", answers),
    Check::one(
        "server",
        |host| host.is(Role::Primary) || host.is(Role::Replica),
        |host| Some(Finding::unchecked(&host.failure()?.message)),
    ),
    Check::whole("grants", grants),
    Check::many("commands", read_primaries, |host| {
        host.probe().map(|it| it.commands.clone()).unwrap_or_default()
    }),
    Check::one("clock", read_primaries, clock),
];

pub(super) static ONE_SERVER: Requirement = Requirement {
    name: "one-server",
    wanted: "An address leads to one primary, and spreads no connections over several",
    harm: "each server grants the same lock, which gives it two holders",
    checks: &[Check::one("address", read_primaries, two_servers)],
};

fn two_servers(host: Host<'_>) -> Option<Finding> {
    let [one, other] = host.probe()?.two_servers.as_ref()?.each_ref().map(|id| clean(id));
    let fact = format!("new connections reach two servers, with the run ids {one} and {other}");
    let hint = "give all clients an address that leads only to one of them";
    Some(ONE_SERVER.broken(Kind::TwoHolders, &fact).with_hint(hint))
}

fn answers(evidence: Evidence<'_>) -> Option<Finding> {
    Some(Finding::ok(match &evidence.survey.urls[..] {
        [] => return None,
        [url] => format!("{} answers", url.address),
        urls => format!("a majority of the {} nodes answers", urls.len()),
    }))
}

/// The obstacles that the test lock does not meet, because it needs no confirmed primary, or was
/// not tried. A pause and a stop have rows of their own.
fn grants(evidence: Evidence<'_>) -> Option<Finding> {
    let has_stopped = evidence.primaries().any(|host| host.node().stop().is_some());
    if evidence.test_lock == TestLock::Refused || has_stopped {
        return None;
    }
    let Readiness::No(obstacle) = readiness(evidence.survey) else { return None };
    obstacle.unless_paused().map(Finding::blocks)
}

fn clock(host: Host<'_>) -> Option<Finding> {
    let clock = match &host.facts()?.clock {
        Some(Ok(clock)) => clock,
        Some(Err(failure)) => return Some(unchecked("TIME", failure)),
        None => return Some(Finding::unchecked("the server does not report its time")),
    };
    // Any server time between the request and the response counts as correct.
    let behind = clock.before.duration_since(clock.server).unwrap_or_default();
    let ahead = clock.server.duration_since(clock.after).unwrap_or_default();
    let (off, word) = if behind > ahead { (behind, "behind") } else { (ahead, "ahead of") };
    if off < CLOCK_TOLERANCE {
        return Some(Finding::ok("the server's clock agrees with this host's"));
    }
    let text = format!(
        "the server's clock is {} {word} this host's: leases do not depend on it, but times shown \
         and REDISMUTEX_EXPIRES_AT do",
        span(off)
    );
    Some(Finding::new(Kind::Slows, text).with_hint("run NTP on both"))
}
