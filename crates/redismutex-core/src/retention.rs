//! Chooses how long the record of a grant outlives its lease.

use crate::sync::{Mutex, lock};
use crate::{DEFAULT_FENCE_RETENTION, Instant};
use std::collections::VecDeque;
use std::time::Duration;

/// The retention of a client that takes many locks, which may each have a key of their own.
pub(crate) const SHORT_RETENTION: Duration = Duration::from_secs(60);
/// A client takes many locks if it has had this many within the default retention.
const MANY_GRANTS: usize = 500;

/// The `fence_retention` of one client.
#[derive(Debug, Default)]
pub struct FenceRetention {
    configured: Option<Duration>,
    longest_lease: Duration,
    /// The times of the latest grants, newest first.
    grants: Mutex<VecDeque<Instant>>,
}

impl FenceRetention {
    /// Takes the settings `fence_retention` and `longest_lease`.
    pub fn new(configured: Option<Duration>, longest_lease: Option<Duration>) -> Self {
        Self {
            configured,
            longest_lease: longest_lease.unwrap_or_default(),
            grants: Mutex::default(),
        }
    }

    /// Counts a grant.
    pub fn count(&self, now: Instant) {
        let mut grants = lock(&self.grants);
        grants.truncate(MANY_GRANTS - 1);
        grants.push_front(now);
    }

    /// The retention for a request at `now`. It covers the failover pause, which needs the records.
    pub fn at(&self, now: Instant) -> Duration {
        self.configured.unwrap_or_else(|| match lock(&self.grants).get(MANY_GRANTS - 1) {
            Some(oldest) if now < *oldest + DEFAULT_FENCE_RETENTION => {
                SHORT_RETENTION.max(self.longest_lease)
            }
            _ => DEFAULT_FENCE_RETENTION,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_is_short_only_while_grants_are_many() {
        let (retention, start) = (FenceRetention::default(), Instant(1));
        (0..MANY_GRANTS).for_each(|_| retention.count(start));
        assert_eq!(retention.at(start), SHORT_RETENTION);
        assert_eq!(retention.at(start + DEFAULT_FENCE_RETENTION), DEFAULT_FENCE_RETENTION);
    }
}
