//! Whether the Sentinels can carry out a failover, and can confirm the primary.

use super::table::{Check, Requirement};
use crate::tools::doctor::advice::{self, with_reset, with_settings};
use crate::tools::doctor::finding::{Finding, Kind};
use crate::tools::doctor::host::Host;
use crate::tools::doctor::lease_rules::{DETECTION, SLOW_FAILOVER, detection, outlasts_failover};
use crate::tools::survey::Role;
use crate::tools::survey::facts::{Fields, SentinelView, address_in, is_down};

const ROW: &str = "sentinels";

pub(super) static DOWN_AFTER: Requirement = Requirement {
    name: "down-after-milliseconds",
    wanted: "3000 on every Sentinel, or more with longer leases. Less needs `acknowledged_by`",
    harm: "holders lose their locks in a slow failover, and a quick one can give them two holders",
    checks: &[Check::one("failover-time", |host| host.is(Role::Sentinel), down_after)],
};

fn down_after(host: Host<'_>) -> Option<Finding> {
    const TOO_QUICK: &str = "a failover can come while clients still trust the old primary, which \
                             gives a lock two holders";
    let detection = detection(host)?;
    let (kind, harm) = if detection < DETECTION && host.needs_confirmation() {
        (Kind::TwoHolders, TOO_QUICK)
    } else if detection > DETECTION && !outlasts_failover(host, detection) {
        (Kind::LosesLocks, SLOW_FAILOVER)
    } else {
        return None;
    };
    let text = format!("{} is {}: {harm}", DOWN_AFTER.name, detection.as_millis());
    Some(with_settings(Finding::new(kind, text), host, &[(DOWN_AFTER.name, "3000")]))
}

pub(super) static SENTINELS: Requirement = Requirement {
    name: "sentinels",
    wanted: "Each Sentinel is up, and answers `SENTINEL MASTER` and `SENTINEL SENTINELS`",
    harm: "a failover may not happen, and locks can stop while a replica is down. If no Sentinel \
           answers both, a lock can have two holders",
    checks: &[
        Check::one(ROW, |host| host.is(Role::Sentinel) && !may_be_replaced(host), silence),
        Check::one(ROW, |host| host.is(Role::Sentinel), refusal),
    ],
};

fn silence(sentinel: Host<'_>) -> Option<Finding> {
    let text = format!(
        "this Sentinel does not answer, so a failover may not happen, and locks can stop while a \
         replica is down: {}",
        sentinel.failure()?.message
    );
    Some(Finding::new(Kind::Slows, text).with_hint("bring it back"))
}

fn confirms(view: &SentinelView) -> bool {
    view.service.is_some() && view.peers.is_some()
}

/// Whether some Sentinel of `host` answers the commands that confirm a primary.
pub(super) fn any_confirms(host: Host<'_>) -> bool {
    host.peers(Role::Sentinel).filter_map(Host::sentinel).any(confirms)
}

fn refusal(sentinel: Host<'_>) -> Option<Finding> {
    const FACT: &str = "a Sentinel refuses SENTINEL MASTER or SENTINEL SENTINELS";
    let view = sentinel.sentinel().filter(|view| !confirms(view))?;
    let (kind, harm) = match sentinel.needs_confirmation() && !any_confirms(sentinel) {
        true => {
            (Kind::TwoHolders, "clients trust a replaced primary, which gives a lock two holders")
        }
        false => (Kind::Slows, "locks can stop while a replica is down"),
    };
    let rules = ["+sentinel|master", "+sentinel|sentinels"];
    let cure = view.user.as_ref().map(|user| advice::acl(Some(sentinel), user, &rules));
    let finding = Finding::new(kind, format!("{FACT}: {harm}"));
    Some(finding.with_hint("allow both commands").with_cures(cure))
}

/// Whether a Sentinel is silent, is not in the URL, and is listed as down by another one.
fn may_be_replaced(sentinel: Host<'_>) -> bool {
    let place = sentinel.place();
    let views = sentinel.peers(Role::Sentinel).filter_map(Host::sentinel);
    let mut peers = views.flat_map(|it| it.peers.iter().flatten());
    sentinel.facts().is_none()
        && !sentinel.url().hosts.contains(&place)
        && peers.any(|peer| is_down(peer) && address_in(peer).is_some_and(|it| it == place))
}

pub(super) static LISTED_SENTINELS: Requirement = Requirement {
    name: "listed-sentinels",
    wanted: "The Sentinels list no former one. Run `SENTINEL RESET` after you replace one",
    harm: "one more failure can prevent a failover, or stop locks",
    checks: &[Check::one(ROW, |host| host.is(Role::Primary), former_sentinel)],
};

fn former_sentinel(primary: Host<'_>) -> Option<Finding> {
    let sentinels = primary.peers(Role::Sentinel).filter(|it| !may_be_replaced(*it));
    // A Sentinel of the URL that is down has its own row.
    let views: Vec<_> = sentinels.map(Host::sentinel).collect::<Option<_>>()?;
    let answers = |peer: &Fields| views.iter().any(|it| it.id.as_ref() == peer.get("runid"));
    let mut peers = views.iter().flat_map(|it| it.peers.iter().flatten());
    let former = address_in(peers.find(|peer| is_down(peer) && !answers(peer))?)?;
    let fact = format!("the Sentinels count the Sentinel {former}, which is down");
    Some(with_reset(LISTED_SENTINELS.broken(Kind::Slows, &fact), primary, "that one"))
}
