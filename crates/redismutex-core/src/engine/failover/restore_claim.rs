//! The holder behind a request.

use crate::Instant;
use crate::engine::Lease;
use std::sync::Arc;

/// The holder for whom a request is made. It may show itself to a server that has forgotten it, as
/// long as its lease is valid.
#[derive(Clone)]
pub(crate) struct RestoreClaim {
    pub(crate) lease: Arc<Lease>,
    /// It was valid when its release began, and is no longer renewed.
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
