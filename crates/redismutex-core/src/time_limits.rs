//! The time limits by which a server or a connection is judged to be silent.

use crate::{Instant, Patience};
use std::time::Duration;

/// The default for how long a call waits for a server that says nothing.
pub const DEFAULT_REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// redis-py's default `socket_timeout`, which therefore expresses no wish of the user.
const DEFAULT_SOCKET_TIMEOUT: Duration = Duration::from_secs(5);
/// A reply may take this many round trips, which covers one retransmission of TCP.
const ROUND_TRIPS_PER_REPLY: u32 = 4;
/// A new connection has its first reply after this many round trips, one of which is TCP's.
const ROUND_TRIPS_TO_CONNECT: u32 = 2;
/// A call whose steps are being answered is given up after this many reply timeouts.
const REPLY_TIMEOUTS_PER_CALL: u32 = 5;
/// If a node of a cluster has not answered after this time, another is tried in parallel.
pub(crate) const NEXT_NODE_DELAY: Duration = Duration::from_millis(250);

/// The `reply_timeout` that a client's `socket_timeout` of `seconds` asks for, if any.
pub fn reply_timeout_for_socket_timeout(seconds: f64) -> Option<Duration> {
    let timeout = Duration::try_from_secs_f64(seconds).ok()?.min(crate::LONGEST);
    (timeout > DEFAULT_SOCKET_TIMEOUT).then_some(timeout)
}

/// The source of every limit that judges a server. Leases and loss signals depend on none of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeLimits {
    /// How long a call waits for a server that says nothing.
    pub reply_timeout: Duration,
    /// The round trip that the last handshake has measured; zero before the first.
    pub round_trip: Duration,
}

impl Default for TimeLimits {
    fn default() -> Self {
        Self { reply_timeout: DEFAULT_REPLY_TIMEOUT, round_trip: Duration::ZERO }
    }
}

impl TimeLimits {
    /// The limits for work that leases depend on, which `reply_timeout` must not change.
    #[must_use]
    pub fn for_leases(self) -> Self {
        Self { reply_timeout: DEFAULT_REPLY_TIMEOUT, ..self }
    }

    /// The limits for opening a connection. A short `reply_timeout` does not shorten them: the
    /// attempt outlives its caller, or callers with a short timeout would never connect.
    #[must_use]
    pub fn for_connecting(self) -> Self {
        Self { reply_timeout: self.reply_timeout.max(DEFAULT_REPLY_TIMEOUT), ..self }
    }

    /// The limits for a caller that can do without the server.
    #[must_use]
    pub(crate) fn for_optional_call(self) -> Self {
        Self { reply_timeout: self.last_reply(), ..self }
    }

    /// How long a reply may take when the time of its call is over.
    pub fn last_reply(self) -> Duration {
        self.at_least_one_reply(Duration::from_secs(1)).min(self.reply_timeout)
    }

    /// After how long a missing reply puts its connection in doubt.
    pub fn late_reply(self) -> Duration {
        self.at_least_one_reply(self.reply_timeout / 3).min(self.one_address())
    }

    /// How soon a short timeout of the user's client may put a connection in doubt. An earlier
    /// doubt would replace the healthy connections of a slow link.
    pub(crate) fn earliest_doubt(self) -> Duration {
        self.round_trip * ROUND_TRIPS_TO_CONNECT
    }

    /// How long one address or one Sentinel may be silent, so that time is left for another.
    pub fn one_address(self) -> Duration {
        self.reply_timeout * 2 / 3
    }

    /// The limit of the steps that the system or the user's code performs: name lookup,
    /// credentials, and TCP's retransmissions.
    pub fn system_step(self) -> Duration {
        self.reply_timeout * 5 / 3
    }

    /// For how long a release or an extension by token is sent again while the server refuses it.
    pub(crate) fn retry_window(self) -> Duration {
        self.reply_timeout.min(Duration::from_secs(2))
    }

    /// How long the Sentinels may take to confirm the primary. Renewals share such a query.
    /// `round_trip` is the Sentinels', which may be further away than the primary.
    pub fn sentinel_query(self, round_trip: Duration) -> Duration {
        Self { round_trip: round_trip.max(self.round_trip), ..self }
            .at_least_one_reply(Duration::from_millis(500))
    }

    /// How long a node of a cluster may be silent before another is asked who owns its slots.
    pub(crate) fn next_node(self) -> Duration {
        self.at_least_one_reply(NEXT_NODE_DELAY).min(self.for_leases().late_reply())
    }

    /// How long the last voters may take to connect once a majority has. It ignores
    /// `reply_timeout`, because a hung voter must delay no caller.
    pub(crate) fn last_voters(self) -> Duration {
        self.round_trip.max(Duration::from_millis(200))
    }

    /// The limit of a whole call whose steps are being answered.
    pub fn slow_call(self) -> Duration {
        self.reply_timeout * REPLY_TIMEOUTS_PER_CALL
    }

    fn at_least_one_reply(self, limit: Duration) -> Duration {
        limit.max(self.round_trip * ROUND_TRIPS_PER_REPLY)
    }
}

/// When one request is given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyDeadline {
    /// The end of the wait if the server says nothing.
    pub(crate) until: Instant,
    /// Each reply of the server keeps the request alive for this long, until `cap`.
    pub(crate) after_reply: Duration,
    pub(crate) cap: Instant,
    /// Whether the rules of [`crate::outage`] say when the server is silent.
    pub(crate) is_optional: bool,
    /// After this much silence a new connection is opened. `None` unless the caller will repeat the
    /// request on it.
    pub(crate) reconnect_after: Option<Duration>,
    /// Its timeout may end the wait earlier, but only while the server itself is awaited.
    pub(crate) patience: Patience,
}

impl ReplyDeadline {
    /// The end of the wait if the server has last replied to anything at `heard`.
    pub(crate) fn after(&self, heard: Option<Instant>) -> Instant {
        heard.map_or(self.until, |heard| (heard + self.after_reply).min(self.cap).max(self.until))
    }
}

/// A deadline that no reply moves.
impl From<Instant> for ReplyDeadline {
    fn from(until: Instant) -> Self {
        let patience = Patience::default();
        Self {
            until,
            after_reply: Duration::ZERO,
            cap: until,
            is_optional: false,
            reconnect_after: None,
            patience,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_socket_timeout_above_the_default_of_redis_py_counts() {
        for seconds in [5.0, 0.2, 0.0, -1.0, f64::NAN] {
            assert_eq!(reply_timeout_for_socket_timeout(seconds), None, "{seconds}");
        }
        assert_eq!(reply_timeout_for_socket_timeout(30.0), Some(Duration::from_secs(30)));
    }

    #[test]
    fn slow_link_lengthens_the_short_limits_but_not_beyond_the_reply_timeout() {
        let over = |ms| TimeLimits { round_trip: Duration::from_millis(ms), ..Default::default() };
        let in_ms = |it: TimeLimits| [it.last_reply(), it.late_reply()].map(|it| it.as_millis());
        assert_eq!(in_ms(over(1)), [1000, 1000]);
        assert_eq!(in_ms(over(300)), [1200, 1200]);
        assert_eq!(in_ms(over(2000)), [3000, 2000]);
    }
}
