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
    down_ms: u16,
    loading_ms: u16,
    longest_ms: u16,
    /// Zero if the client has no timeout of its own.
    silence_ms: u16,
    /// Whether the client takes the call over if only its TLS library accepts a certificate.
    has_tls_fallback: bool,
}

impl Patience {
    /// No call is retried for longer than this, whatever its client would do.
    pub const LONGEST: Duration = Duration::from_secs(60);

    /// A call is retried for `retries` while the server is down or a replica, as long again while
    /// it loads, and for `longest` in all. It fails without a retry if the server says nothing for
    /// `silence`.
    pub fn new(retries: Duration, longest: Duration, silence: Option<Duration>) -> Self {
        Self {
            down_ms: in_ms(retries),
            loading_ms: in_ms(retries),
            longest_ms: in_ms(longest),
            silence_ms: silence.map_or(0, |silence| in_ms(silence).max(1)),
            has_tls_fallback: false,
        }
    }

    /// Gives a server that answers LOADING a limit of its own, which counts from that answer.
    #[must_use]
    pub fn while_loading(self, retries: Duration) -> Self {
        Self { loading_ms: in_ms(retries), ..self }
    }

    /// Makes a rejected certificate end the call at once, so that the client can take it over.
    #[must_use]
    pub fn with_tls_fallback(self) -> Self {
        Self { has_tls_fallback: true, ..self }
    }

    /// For how long the server may say nothing, if that is less than `reply_timeout`.
    pub(crate) fn silence(self) -> Option<Duration> {
        (self.silence_ms > 0).then(|| Duration::from_millis(self.silence_ms.into()))
    }

    pub(crate) fn has_retries(self) -> bool {
        self.down_ms > 0 || self.loading_ms > 0
    }

    /// Whether `fault` ends the call, although the call has time left for retries.
    pub(crate) fn gives_up_at(self, fault: &Fault) -> bool {
        self.silence_ms > 0 && fault.is_timeout()
            || self.has_tls_fallback && fault.is_rejected_certificate()
    }
}

fn in_ms(time: Duration) -> u16 {
    time.min(Patience::LONGEST).as_millis() as u16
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
        let patience = self.patience;
        let from_start_ms = if fault.is_loading() {
            self.loads_since.get_or_insert(now);
            0
        } else if !fault.may_pass() || fault.is_timeout() || patience.gives_up_at(fault) {
            return false;
        } else if fault.lacks_primary() || fault.is_from_replica() {
            patience.down_ms
        } else {
            return false;
        };
        let is_within = |since: Instant, ms: u16| now < since + Duration::from_millis(ms.into());
        // The client's retries of a command also cover a server that goes down again as it loads.
        let awaits_load = self.loads_since.is_some_and(|at| is_within(at, patience.loading_ms));
        (awaits_load || is_within(self.started, from_start_ms))
            && is_within(self.started, patience.longest_ms)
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
    fn only_a_load_has_a_limit_of_its_own() {
        let seconds = Duration::from_secs;
        let patience = Patience::new(seconds(5), Duration::MAX, None).while_loading(seconds(10));
        for (fault, limit) in [
            (Fault::not_sent("refused"), 5),
            (Fault::of_server("LOADING the data"), 10),
            (Fault::of_server("READONLY a replica"), 5),
        ] {
            let mut call = ClientRetries::new(patience, at(0));
            let end = (0..).find(|second| !call.go_on_after(at(*second), &fault));
            assert_eq!(end, Some(limit), "{fault}");
        }
    }

    #[test]
    fn server_that_goes_down_as_it_loads_keeps_the_limit_for_loading() {
        let patience = Patience::new(Duration::ZERO, Duration::MAX, None);
        let mut call = ClientRetries::new(patience.while_loading(Duration::from_secs(10)), at(0));
        let down = Fault::not_sent("refused");
        assert!(!call.go_on_after(at(0), &down));
        assert!(call.go_on_after(at(1), &Fault::of_server("LOADING the data")));
        assert!(call.go_on_after(at(10), &down));
        assert!(!call.go_on_after(at(11), &down));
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
