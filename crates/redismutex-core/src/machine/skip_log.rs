//! Decides what to log while work goes on without its lock.

use crate::Instant;
use crate::protocol::Key;
use std::time::Duration;

/// An outage that lasts is logged again after this time.
const REMINDER_INTERVAL: Duration = Duration::from_secs(300);
/// Bounds the log if only some calls fail, as with one shard down or a server that is nearly full.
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

    /// Takes a call that has got its lock, and returns whether to log the end of the outage.
    pub fn locked(&mut self, key: &Key, now: Instant) -> bool {
        self.last_skip.take_if(|(skipped, at)| skipped == key || *at + QUIET <= now).is_some()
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
        assert!(!log.locked(&key, at(0)));
        assert_eq!(
            [0, 10, 299_000, 300_000].map(|ms| log.skipped(&key, at(ms))),
            [true, false, false, true]
        );
        assert!(log.locked(&key, at(300_001)) && !log.locked(&key, at(300_002)));
        assert!(!log.skipped(&key, at(300_500)) && log.skipped(&key, at(301_000)));
    }

    #[test]
    fn lock_of_another_shard_does_not_end_the_outage() {
        let (mut log, down, up) = (SkipLog::default(), Key::new(b"down"), Key::new(b"up"));
        assert!(log.skipped(&down, at(0)));
        assert!(!log.locked(&up, at(500)) && log.locked(&up, at(1000)));
    }
}
