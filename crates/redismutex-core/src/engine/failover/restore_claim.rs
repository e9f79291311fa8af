//! The right to restore a lock.

use crate::Instant;
use crate::engine::Lease;
use std::sync::Arc;

/// The holder behind a request. While its lease is valid, its lock may be restored on a server that
/// has forgotten it.
#[derive(Clone)]
pub(crate) struct RestoreClaim {
    pub(crate) lease: Arc<Lease>,
    /// The lease was valid when its release began, and is no longer renewed.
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
