//! The right to restore a lock.

use crate::Instant;
use crate::engine::lease::Lease;
use std::sync::Arc;

/// Lets a request restore its lock on a server that has forgotten it, while `lease` is valid.
#[derive(Clone)]
pub(crate) struct RestorableLease {
    pub(crate) lease: Arc<Lease>,
    /// Whether the request is a release, which may restore the ended lease until its deadline.
    pub(crate) releases: bool,
}

impl RestorableLease {
    pub(crate) fn is_valid(&self, now: Instant) -> bool {
        if self.lease.may_be_released() {
            return false;
        }
        match self.releases {
            true => now < self.lease.deadline() && self.lease.loss().is_none(),
            false => self.lease.is_running(now),
        }
    }
}
