//! The holder behind a request.

use super::Lease;
use crate::Instant;
use std::sync::Arc;

/// The holder for whom a request is made. It may show itself to a server that has forgotten it, as
/// long as its lease is valid.
#[derive(Clone)]
pub(super) struct Holder {
    pub(super) lease: Arc<Lease>,
    /// It was valid when its release began, and is no longer renewed.
    pub(super) releases: bool,
}

impl Holder {
    pub(super) fn is_valid(&self, now: Instant) -> bool {
        match self.releases {
            true => now < self.lease.deadline() && self.lease.loss().is_none(),
            false => self.lease.is_valid(now),
        }
    }
}
