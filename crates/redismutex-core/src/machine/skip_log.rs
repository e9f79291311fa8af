//! Decides what to log while work goes on without its lock.

use crate::Instant;
use crate::protocol::Key;
use std::time::Duration;

/// An outage that lasts is logged again after this time.
const REMINDER_INTERVAL: Duration = Duration::from_secs(300);
/// Bounds the log if only some calls fail, as at a server that is nearly full.
const QUIET: Duration = Duration::from_secs(1);

/// The log of one server or set of servers.
#[derive(Debug, Default)]
pub struct SkipLog {
    logged_at: Option<Instant>,
    /// The last call without its lock, if the outage was logged and its end was not.
    last_skip: Option<(Key, Instant)>,
}

impl SkipLog {
    /// Takes a call that works without the lock of `key`, and returns whether to log that.
    pub fn skipped(&mut self, key: &Key, now: Instant) -> bool {
        let interval = if self.last_skip.is_some() { REMINDER_INTERVAL } else { QUIET };
        let logs = self.logged_at.is_none_or(|at| at + interval <= now);
        if logs {
            self.logged_at = Some(now);
        }
        if logs || self.last_skip.is_some() {
            self.last_skip = Some((key.clone(), now));
        }
        logs
    }

    /// The key of the last call without a lock, during an outage.
    pub fn last_skipped(&self) -> Option<&Key> {
        self.last_skip.as_ref().map(|(key, _)| key)
    }

    /// Takes a call that has got its lock, and returns whether to log the end of the outage.
    /// `shares_server` says whether `key` has the same server as [`Self::last_skipped`].
    pub fn locked(&mut self, key: &Key, now: Instant, shares_server: bool) -> bool {
        let Some((skipped, at)) = &self.last_skip else { return false };
        let is_over = skipped == key || (*at + QUIET <= now && shares_server);
        if is_over {
            self.last_skip = None;
        }
        is_over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(0) + Duration::from_millis(ms)
    }

    #[test]
    fn outage_is_logged_once_with_its_end_and_again_after_five_minutes() {
        let (mut log, key) = (SkipLog::default(), Key::new(b"key"));
        assert!(!log.locked(&key, at(0), true));
        assert_eq!(
            [0, 10, 299_000, 300_000].map(|ms| log.skipped(&key, at(ms))),
            [true, false, false, true]
        );
        assert!(log.locked(&key, at(300_001), true) && !log.locked(&key, at(300_002), true));
        assert!(!log.skipped(&key, at(300_500)) && log.skipped(&key, at(301_000)));
    }

    #[test]
    fn lock_of_another_shard_does_not_end_the_outage() {
        let (mut log, down, up) = (SkipLog::default(), Key::new(b"down"), Key::new(b"up"));
        assert!(log.skipped(&down, at(0)));
        assert!(!log.locked(&up, at(5000), false) && !log.skipped(&down, at(6000)));
        assert!(!log.locked(&up, at(6500), true) && log.locked(&up, at(7000), true));
    }
}
