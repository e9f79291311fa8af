//! How long a waiter sleeps before it asks the server again, unless a message comes first.

use super::Requester;
use super::queueing::Queueing;
use crate::Settings;
use crate::machine::Jitter;
use crate::protocol::{BusyReply, QueuePosition};
use std::time::Duration;

/// Every waiter polls at least this often. The server keeps the queue for twice as long.
pub(super) const LONGEST_SLEEP: Duration = Duration::from_secs(60);
/// The waiters at the head of the queue poll at least this often if a failover may happen without
/// any message. The value is the default expiry.
const FAILOVER_CHECK_INTERVAL: Duration = Duration::from_secs(7);
/// During a failover pause the first waiter polls this often, or every `delay` if that is longer. A
/// proof or an operator may end the pause early.
pub(super) const PAUSE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// With [`Settings::notices_del`], the first waiter polls this often, or every `delay` if longer.
const DEL_CHECK_INTERVAL: Duration = Duration::from_millis(450);
/// A waiter polls this long after the holder's lease ends, so that the key has expired.
pub(super) const AFTER_EXPIRY: Duration = Duration::from_millis(2);
/// The server keeps a polling waiter for this long beyond three polls.
const POLL_MARGIN: Duration = Duration::from_secs(1);
/// A waiter checks its position again this long after it queued, to detect a stalled queue.
pub(super) const RECHECK_AFTER_ENQUEUE: Duration = Duration::from_millis(400);
/// A waiter polls this long after a message that says "ask again" without giving a time.
pub(super) const RECHECK_AS_FIRST: Duration = Duration::from_millis(100);
/// The bounds of the back-off after faults.
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// The settings and the jitter that determine a waiter's sleeps.
#[derive(Debug)]
pub(super) struct PollSchedule {
    pub(super) delay: Duration,
    /// The longest sleep of the first waiter, however long the holder's lease is.
    check_interval: Duration,
    notices_del: bool,
    min_hold: Duration,
    /// Whether the last busy reply said that scripts cannot publish.
    pub(super) misses_messages: bool,
    random: Jitter,
}

impl PollSchedule {
    pub(super) fn new(requester: &Requester, settings: &Settings) -> Self {
        Self {
            delay: settings.delay(),
            check_interval: LONGEST_SLEEP,
            notices_del: settings.notices_del,
            min_hold: settings.min_hold,
            misses_messages: false,
            random: Jitter::new(&requester.token, requester.id.0),
        }
    }

    pub(super) fn check_for_failovers(&mut self) {
        self.check_interval = FAILOVER_CHECK_INTERVAL;
    }

    /// How long the server keeps a polling waiter after each poll.
    pub(super) fn window(&self) -> Duration {
        self.delay * 3 + POLL_MARGIN
    }

    /// The back-off after `faults` faults in a row.
    pub(super) fn after_faults(&mut self, faults: u32) -> Duration {
        self.random.shorten((MIN_BACKOFF * 2u32.pow(faults.min(8))).min(MAX_BACKOFF))
    }

    /// The sleep of a waiter that a message has made the first. The holder's lease ends in `left`,
    /// which is zero if that is unknown.
    pub(super) fn after_hint(&self, left: Duration) -> Duration {
        let sleep = if left.is_zero() { RECHECK_AS_FIRST } else { left + AFTER_EXPIRY };
        self.as_first(sleep).min(self.check_interval)
    }

    /// The sleep after a `busy` reply.
    ///
    /// A polling waiter sleeps for `delay`. A subscribed waiter wakes when the holder's lease ends,
    /// in case the holder died; the further back it is, the later, to spare the server. If the
    /// holder uses another library, its release sends no message, so the first three waiters poll
    /// at growing intervals. A waiter that moves to the front is told so ([`Self::after_hint`]).
    pub(super) fn after_busy(&mut self, busy: &BusyReply, queue: &Queueing) -> Duration {
        let polls = self.misses_messages || queue.polls();
        let Some(QueuePosition { left, ahead, foreign, .. }) = busy.place else {
            let sleep = if polls { self.delay } else { RECHECK_AFTER_ENQUEUE.min(self.delay) };
            // A permit of a rate ends without a message, and only the second reply says when.
            let is_first_reply = queue.entry().is_some() && queue.enqueued.is_none();
            return match self.min_hold {
                min_hold if min_hold.is_zero() => self.random.shorten(sleep),
                _ if is_first_reply => Duration::ZERO,
                min_hold => self.random.shorten(sleep.min(min_hold)),
            };
        };
        let longest = match busy.pause_left {
            Some(_) => self.check_interval.min(self.delay.max(PAUSE_CHECK_INTERVAL)),
            None => self.check_interval,
        };
        let lease_end = left.map(|left| left.min(longest) + AFTER_EXPIRY);
        if polls || foreign {
            let times = if polls { 1 } else { ahead.saturating_mul(2).saturating_add(1) };
            let delay = self.random.shorten(self.delay.saturating_mul(times).min(LONGEST_SLEEP));
            return lease_end.map_or(delay, |lease_end| lease_end.min(delay));
        }
        let stagger = Duration::from_millis(
            u64::from(ahead.min(4)) * 200 + u64::from(ahead.saturating_sub(4)) * 500,
        );
        let sleep = (lease_end.unwrap_or(self.delay) + stagger).min(LONGEST_SLEEP);
        if ahead == 0 { self.as_first(sleep) } else { sleep }
    }

    /// Shortens a `sleep` of the first waiter, if it has to notice a `DEL`.
    fn as_first(&self, sleep: Duration) -> Duration {
        if self.notices_del { sleep.min(self.delay.max(DEL_CHECK_INTERVAL)) } else { sleep }
    }
}
