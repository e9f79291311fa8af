//! The read lock that a write lock becomes in a downgrade.

use super::Lease;
use crate::machine::LeaseState;
use crate::protocol::{Share, ShareSettings};
use crate::{Instant, Settings};
use std::sync::Arc;
use std::time::Duration;

const ALREADY_A_SHARE: &str = "only a write lock can be downgraded, and this is a read lock or a \
    permit of a semaphore: keep using it as it is";
pub(crate) const WITHOUT_SCRIPTS: &str = "read locks need scripts that may use the lock's \
    companion keys, so this lock cannot be downgraded: keep the write lock, or give this user \
    those permissions";

impl Lease {
    /// The owner token of the read lock that this lease becomes.
    ///
    /// # Errors
    /// A message for a lease that cannot be downgraded.
    pub(crate) fn reader_token(&self) -> Result<Arc<str>, &'static str> {
        match Share::of_token(&self.token) {
            Some(_) => Err(ALREADY_A_SHARE),
            None if self.fence.is_none() => Err(WITHOUT_SCRIPTS),
            None => Ok(Share::READER.token(&self.token)),
        }
    }

    /// The settings of the read lock that this lease becomes at `now`. `min_hold` and `max_hold` do
    /// not start again, and neither does a lease without renewal.
    pub(crate) fn reader_settings(&self, now: Instant, renew: bool) -> Settings {
        let usable = |left: Duration| left.max(crate::SHORTEST_EXPIRY);
        let rest = usable(crate::lease::length_for(self.remaining(now)));
        let max_hold = self.read(LeaseState::hold_until).map(|until| usable(now.until(until)));
        Settings {
            wait: crate::Wait::at_most(Duration::ZERO),
            expiry: if renew { self.expiry() } else { rest.min(max_hold.unwrap_or(rest)) },
            renew,
            max_hold,
            min_hold: now.until(self.kept_until()).min(max_hold.unwrap_or(Duration::MAX)),
            label: self.label.clone(),
            share: ShareSettings { is_shared: true, ..ShareSettings::default() },
            ..Settings::default()
        }
    }
}
