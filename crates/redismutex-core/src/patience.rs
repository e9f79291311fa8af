//! How long a call goes on in an outage, for a lock that follows the user's own Redis client.

use crate::Instant;
use crate::protocol::Fault;
use std::time::Duration;

/// The retries and the timeout of a Redis client. The default follows no client: it neither
/// lengthens nor shortens a call.
///
/// The times are milliseconds, because every lease and every request carries a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Patience {
    retries_ms: u16,
    longest_ms: u16,
    /// Zero if the client has no timeout of its own.
    silence_ms: u16,
}

impl Patience {
    /// No call is retried for longer than this, whatever its client would do.
    pub const LONGEST: Duration = Duration::from_secs(60);

    /// A call is retried for `retries` while the server is down, as long again while it loads, and
    /// for `longest` in all. It fails without a retry if the server says nothing for `silence`.
    pub fn new(retries: Duration, longest: Duration, silence: Option<Duration>) -> Self {
        let in_ms = |time: Duration| time.min(Self::LONGEST).as_millis() as u16;
        Self {
            retries_ms: in_ms(retries),
            longest_ms: in_ms(longest),
            silence_ms: silence.map_or(0, |silence| in_ms(silence).max(1)),
        }
    }

    /// For how long the server may say nothing, if that is less than `reply_timeout`.
    pub(crate) fn silence(self) -> Option<Duration> {
        (self.silence_ms > 0).then(|| Duration::from_millis(self.silence_ms.into()))
    }

    pub(crate) fn has_retries(self) -> bool {
        self.retries_ms > 0
    }

    /// Whether `fault` ends the call, although the call has time left for retries.
    pub(crate) fn gives_up_at(self, fault: &Fault) -> bool {
        self.silence_ms > 0 && fault.is_timeout()
    }
}

/// Decides for one call whether its client would still retry.
#[derive(Clone, Copy, Debug)]
pub struct ClientRetries {
    patience: Patience,
    started: Instant,
    /// When the server first answered LOADING. redis-py counts the retries of a command anew once
    /// it has connected.
    loads_since: Option<Instant>,
}

impl ClientRetries {
    /// For a call that began at `started`.
    pub fn new(patience: Patience, started: Instant) -> Self {
        Self { patience, started, loads_since: None }
    }

    /// Whether the call goes on after it has met `fault` at `now`.
    pub fn go_on_after(&mut self, now: Instant, fault: &Fault) -> bool {
        let since = match &*fault.code {
            "LOADING" => *self.loads_since.get_or_insert(now),
            // With these codes, a Sentinel service or a cluster has no primary to connect to.
            "" | "READONLY" | "MASTERDOWN" | "UNCONFIRMED" | "CLUSTERDOWN"
                if fault.may_pass() && !fault.is_timeout() =>
            {
                self.started
            }
            _ => return false,
        };
        let is_within = |since: Instant, ms: u16| now < since + Duration::from_millis(ms.into());
        is_within(since, self.patience.retries_ms)
            && is_within(self.started, self.patience.longest_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(1000 + seconds)
    }

    fn retries(seconds: u64) -> ClientRetries {
        ClientRetries::new(Patience::new(Duration::from_secs(seconds), Duration::MAX, None), at(0))
    }

    #[test]
    fn retries_begin_anew_at_loading_and_end_after_a_minute() {
        let (down, loading) = (Fault::not_sent("refused"), Fault::of_server("LOADING the data"));
        let mut call = retries(40);
        assert!(call.go_on_after(at(39), &down) && !call.go_on_after(at(40), &down));
        assert!(call.go_on_after(at(39), &loading) && call.go_on_after(at(59), &loading));
        assert!(!call.go_on_after(at(60), &loading));
        assert!(!retries(1000).go_on_after(at(60), &down));
    }

    #[test]
    fn failover_is_retried_like_a_refused_connection() {
        for code in ["READONLY", "UNCONFIRMED", "CLUSTERDOWN"] {
            assert!(retries(40).go_on_after(at(1), &Fault::of_server(code)), "{code}");
        }
    }

    #[test]
    fn silence_and_other_refusals_are_not_retried() {
        for fault in [Fault::unknown("no reply").timed_out(), Fault::of_server("OOM no room")] {
            assert!(!retries(40).go_on_after(at(1), &fault), "{fault}");
        }
    }
}
