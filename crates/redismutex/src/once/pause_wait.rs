//! Keeps a failover pause from costing a period its run.

use redismutex_core::Settings;
use std::time::Duration;

/// A server that keeps failing over must not keep the call.
const MOST_PAUSES: u8 = 2;

/// The pauses that one call of `once` waits through. Only a call with the default wait does so.
pub(super) struct PauseWait {
    pauses_left: u8,
    added_time: Duration,
}

impl PauseWait {
    pub(super) fn new(settings: &Settings) -> Self {
        let has_default_wait = !settings.has_block_time && !settings.block_time.is_zero();
        let pauses_left = if has_default_wait { MOST_PAUSES } else { 0 };
        Self { pauses_left, added_time: Duration::ZERO }
    }

    /// Whether the call goes on after an acquire that has ended with `pause_left` of a pause.
    pub(super) fn outwaits(&mut self, pause_left: Duration, period_left: Duration) -> bool {
        if self.pauses_left == 0 || period_left <= pause_left {
            return false;
        }
        self.pauses_left -= 1;
        self.added_time = pause_left;
        true
    }

    /// The time that the next acquire gets beyond the block time.
    pub(super) fn take_added_time(&mut self) -> Duration {
        std::mem::take(&mut self.added_time)
    }
}
