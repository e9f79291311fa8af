//! Which nodes of a cluster an outage may have hit, besides the one that a client has found down.
//!
//! A client finds a cluster down at few of its addresses, and a node may return at another. But a
//! new shard is young too, and needs no pause. So an outage counts for the nodes that the client
//! *expected* by then:
//!
//! | a node | is expected since |
//! |---|---|
//! | that owns a slot of which the client knew no owner | always, because the URL stands for it |
//! | that has taken a slot from a node that is down | the start of that outage |
//! | of any other kind | the client first heard of it |

use crate::Instant;
use crate::sync::{Mutex, lock};
use std::ops::RangeInclusive;

/// The time since which a node of the first row is expected.
pub(crate) const ALWAYS: Instant = Instant(0);

/// The first and the last attempt to connect that found a node of the cluster down.
#[derive(Default)]
pub(super) struct ClusterOutages(Mutex<Option<RangeInclusive<Instant>>>);

impl ClusterOutages {
    pub(super) fn on_unreachable(&self, begun: Instant) {
        let mut span = lock(&self.0);
        let known = span.clone().unwrap_or(begun..=begun);
        *span = Some(begun.min(*known.start())..=begun.max(*known.end()));
    }

    /// For a node that is expected since `expected`: the time after which its start was a restart.
    pub(super) fn since(&self, expected: Instant) -> Option<Instant> {
        let (first, last) = lock(&self.0).clone()?.into_inner();
        (expected <= last).then_some(first.max(expected))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_does_not_count_for_a_node_that_joins_after_it() {
        let outages = ClusterOutages::default();
        assert_eq!(outages.since(ALWAYS), None);
        outages.on_unreachable(Instant(10));
        outages.on_unreachable(Instant(20));
        let since = [ALWAYS, Instant(15), Instant(21)].map(|expected| outages.since(expected));
        assert_eq!(since, [Some(Instant(10)), Some(Instant(15)), None]);
    }
}
