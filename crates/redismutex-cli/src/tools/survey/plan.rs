//! What a survey has to ask, by its tool and its URLs.

use redismutex::unstable::pause::Primary;
use redismutex::unstable::{TopologyKind, UrlSummary};

/// How much a survey asks. Each depth includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Depth {
    /// Reads the facts that `readiness` judges. Waits for replicas only
    /// if their `lag` shows that they have missed a report.
    Glance,
    /// Also waits for the replicas that `acknowledged_by` needs to catch up.
    Replication,
    /// Also waits for every voter, and reads the pause of each slot of a cluster.
    Slots,
    /// The settings and the clock, and the replicas, Sentinels and seeds too.
    Everything,
}

/// Runs at each primary before its pause is read.
pub(super) type Preparation<'a> = &'a (dyn Fn(&Primary) -> Result<(), redismutex::Error> + Sync);

pub(crate) fn has_sentinels(url: &UrlSummary) -> bool {
    url.kind == TopologyKind::Sentinel
}

pub(crate) fn is_cluster(url: &UrlSummary) -> bool {
    url.kind == TopologyKind::Cluster
}

/// Whether clients with `urls` stop at a primary that is cut off, and so need its cut record.
pub(crate) fn can_stop(urls: &[UrlSummary]) -> bool {
    let [url] = urls else { return false };
    !has_sentinels(url)
        && !is_cluster(url)
        && url.deployment.acknowledged_by.is_none()
        && !url.deployment.grants_at_once()
}

/// Whether clients with `urls` let a key leave a pause once the leases of its family have ended.
pub(crate) fn opens_keys_early(urls: &[UrlSummary]) -> bool {
    let [url] = urls else { return false };
    let settings = url.deployment;
    !is_cluster(url)
        && settings.longest_lease.is_none()
        && settings.acknowledged_by.unwrap_or(0) == 0
        && !settings.always_pauses()
        && !settings.grants_at_once()
}
