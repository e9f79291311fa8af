//! Whether the leases of a URL fit the time that a failover takes.

use super::host::{Host, majority_of};
use crate::tools::survey::Role;
use redismutex_core::{DEFAULT_LONGEST_LEASE, Deployment};
use std::time::Duration;

/// The time after which the manual has a silent primary replaced.
pub(super) const DETECTION: Duration = Duration::from_secs(3);
/// A lease that outlasts a failover with that setting. A URL without one is judged by it.
pub(super) const EXPIRY: Duration = Duration::from_secs(15);
/// How long a primary that Sentinel has replaced may go on renewing leases, unless a majority has
/// to acknowledge them.
pub(super) const SENTINEL_MARGIN: Duration = Duration::from_secs(12);
/// How long Sentinels need to replace a primary once they have found it down.
const SENTINEL_ELECTION: Duration = Duration::from_secs(2);
/// The margin that docs/operations/topologies.md adds to 1.5 times `cluster-node-timeout`.
const CLUSTER_MARGIN: Duration = Duration::from_secs(10);
/// The default of `--expiry`, and of Python's `Lock`.
pub(super) const LONGEST_DEFAULT_EXPIRY: Duration = Duration::from_secs(30);

pub(super) const SLOW_FAILOVER: &str =
    "a failover takes longer than a lease lasts, so holders lose their locks";

/// After how long this Sentinel, or this node of a cluster, takes a silent primary for dead.
pub(super) fn detection(host: Host<'_>) -> Option<Duration> {
    let millis = match host.node().role {
        Role::Sentinel => host.setting("down-after-milliseconds"),
        _ if host.is_cluster() && host.replica_count() > 0 => host.setting("cluster-node-timeout"),
        _ => None,
    };
    millis?.parse().ok().map(Duration::from_millis)
}

/// Whether a holder keeps its lock through a failover that begins after `detection`.
pub(super) fn outlasts_failover(host: Host<'_>, detection: Duration) -> bool {
    let Deployment { expiry, longest_lease, .. } = *host.settings();
    let lease = expiry.into_iter().chain(longest_lease).min().unwrap_or(EXPIRY);
    match host.is_cluster() {
        true => lease >= detection * 3 / 2 + CLUSTER_MARGIN,
        // A holder renews after a third of its lease.
        false => lease * 2 / 3 >= detection + SENTINEL_ELECTION,
    }
}

/// Whether the lease is to blame for that. A longer detection than the manual's is to blame itself.
pub(super) fn has_short_lease(host: Host<'_>) -> bool {
    detection(host).is_some_and(|it| it <= DETECTION && !outlasts_failover(host, it))
}

/// Whether a lease that a replaced primary renews can outlast the pause, with these `settings`.
pub(super) fn lacks_margin(host: Host<'_>, settings: &Deployment) -> bool {
    let majority = majority_of(host.replica_count()).max(1);
    let lease = Deployment::default_expiry(&[*settings], LONGEST_DEFAULT_EXPIRY);
    host.has_sentinels()
        && !settings.grants_at_once()
        && settings.acknowledged_by.unwrap_or(0) < majority
        && lease + SENTINEL_MARGIN > settings.longest_lease.unwrap_or(DEFAULT_LONGEST_LEASE)
}
