//! A stray vote on a near server leaves the decision to a distant one. So an acquisition waits
//! longer for the remaining servers after each split ballot that it has closed without them.

use crate::sync::{Mutex, lock};
use crate::{Instant, TimeLimits};
use std::time::Duration;

/// The wait of an acquisition's next split ballot, and when its last closed one began.
#[derive(Debug, Default)]
pub(crate) struct SplitWait(Mutex<(Duration, Instant)>);

impl SplitWait {
    /// The least wait for servers that were last heard at `last_reply`. A dead or silent server
    /// gets none, because the votes that a ballot has won block other clients while it is open.
    pub(super) fn least(&self, last_reply: Option<Instant>) -> Duration {
        let (wait, last_begun) = *lock(&self.0);
        if last_reply > Some(last_begun) { wait } else { Duration::ZERO }
    }

    pub(super) fn on_closed(&self, begun: Instant, waited: Duration, limits: TimeLimits) {
        let mut state = lock(&self.0);
        *state = ((state.0.max(waited) * 2).min(limits.reply_timeout), begun);
    }
}
