//! The right to restore a lock.

use crate::Instant;
use crate::engine::Lease;
use std::sync::Arc;

/// The holder that a request is made for. While its lease is valid, its lock may be restored on a
/// server that has forgotten it.
#[derive(Clone)]
pub(crate) struct RestoreClaim {
    pub(crate) lease: Arc<Lease>,
    /// Whether the request is a release. Its lease has been ended, but counts until the deadline.
    pub(crate) releases: bool,
}

impl RestoreClaim {
    pub(crate) fn is_valid(&self, now: Instant) -> bool {
        match self.releases {
            true => now < self.lease.deadline() && self.lease.loss().is_none(),
            false => self.lease.is_valid(now),
        }
    }
}
