//! What a server's last requests and their checks have shown. From that,
//! `failover_checks/early_check.rs` decides whether the next check travels with its request.

use crate::ConnectionId;
use crate::engine::connection::Lane;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

/// A crowd counts as at least this large, so that it is remembered while its callers release.
const MIN_CROWD: usize = 4;
/// A crowd counts as at most this large, so that it is forgotten after as many requests.
const MAX_CROWD: usize = 32;

/// The recent past of one server. A stale value costs only time, so the fields need no order.
#[derive(Default)]
pub(crate) struct RecentChecks {
    lacks_replicas: AtomicBool,
    was_busy: AtomicBool,
    lanes: [LaneChecks; 2],
}

struct LaneChecks {
    /// Each [`CrowdMember`] holds a clone.
    members: Arc<()>,
    /// The size of the last crowd, less one for each request since.
    crowd: AtomicUsize,
    /// The last connection on which the INFO of a check has named a replication id.
    named_id_on: AtomicU64,
}

impl Default for LaneChecks {
    fn default() -> Self {
        let no_connection = AtomicU64::new(u64::MAX);
        Self { members: Arc::default(), crowd: AtomicUsize::new(0), named_id_on: no_connection }
    }
}

/// A request in flight that expects to need a check.
pub(crate) struct CrowdMember {
    _counted: Arc<()>,
}

impl RecentChecks {
    /// Whether the last WAIT found too few replicas.
    pub(crate) fn lacks_replicas(&self) -> bool {
        self.lacks_replicas.load(Relaxed)
    }

    pub(crate) fn set_lacks_replicas(&self, lacks_replicas: bool) {
        self.lacks_replicas.store(lacks_replicas, Relaxed);
    }

    /// Whether the last first try was not granted.
    pub(crate) fn was_busy(&self) -> bool {
        self.was_busy.load(Relaxed)
    }

    pub(crate) fn set_busy(&self, was_busy: bool) {
        self.was_busy.store(was_busy, Relaxed);
    }

    /// Whether the INFO of a check on `connection` has named a replication id.
    pub(crate) fn has_named_id(&self, lane: Lane, connection: ConnectionId) -> bool {
        self.lanes[lane as usize].named_id_on.load(Relaxed) == connection.0
    }

    pub(crate) fn on_named_id(&self, lane: Lane, connection: ConnectionId) {
        self.lanes[lane as usize].named_id_on.store(connection.0, Relaxed);
    }

    /// Counts a request as in flight, until the result is dropped.
    pub(crate) fn join_crowd(&self, lane: Lane) -> CrowdMember {
        CrowdMember { _counted: self.lanes[lane as usize].members.clone() }
    }

    /// How many other requests have lately been in flight together. A member calls this once for
    /// each write.
    pub(crate) fn count_crowd(&self, lane: Lane) -> usize {
        let LaneChecks { members, crowd, .. } = &self.lanes[lane as usize];
        // One reference is the lane's, and one is the caller's.
        let present = match Arc::strong_count(members).saturating_sub(2) {
            0 => 0,
            others => others.clamp(MIN_CROWD, MAX_CROWD),
        };
        let size = present.max(crowd.load(Relaxed).saturating_sub(1));
        crowd.store(size, Relaxed);
        size
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crowd_is_forgotten_after_a_bounded_number_of_requests() {
        for (callers, requests) in [(1, 0), (2, MIN_CROWD), (10, 9), (10_000, MAX_CROWD)] {
            let recent = RecentChecks::default();
            let mut members =
                Vec::from_iter((0..callers).map(|_| recent.join_crowd(Lane::Callers)));
            assert_eq!(recent.count_crowd(Lane::Callers), requests);
            assert_eq!(recent.count_crowd(Lane::Background), 0);
            members.truncate(1);
            for left in (0..requests).rev() {
                assert_eq!(recent.count_crowd(Lane::Callers), left);
            }
        }
    }
}
