//! The deadlines of the requests of one call, and the rule for repeating a request.

use crate::protocol::Fault;
use crate::{ClientRetries, Instant, Patience, ReplyDeadline, TimeLimits};

/// Times one call, such as an acquisition or a release. On a silent server the call ends
/// `reply_timeout` after its start, or a moment after `retries_until` if that is later.
#[derive(Clone, Debug)]
pub struct CallTimer {
    limits: TimeLimits,
    /// Whether the caller works without its lock if the server is silent: see [`crate::outage`].
    is_optional: bool,
    started: Instant,
    retries_until: Instant,
    /// The deadline of the last request; `None` before the first.
    last_until: Option<Instant>,
    /// Whether the next request is a repeat that has only the time which its first copy has left.
    shares_deadline: bool,
    /// The number of faults since the last reply.
    faults: u32,
    patience: Patience,
}

impl CallTimer {
    /// The caller retries transient faults until `retries_until`.
    pub fn new(limits: TimeLimits, started: Instant, retries_until: Instant) -> Self {
        Self {
            limits,
            is_optional: false,
            started,
            retries_until,
            last_until: None,
            shares_deadline: false,
            faults: 0,
            patience: Patience::default(),
        }
    }

    /// Makes the call follow the timeout of the user's own client.
    pub fn set_patience(&mut self, patience: Patience) {
        self.patience = patience;
    }

    /// Replaces the limits, which change when a handshake measures the round trip.
    pub(crate) fn set_limits(&mut self, limits: TimeLimits) {
        self.limits = limits;
    }

    /// Makes the call give up sooner on a silent server, but not on a slow one.
    pub(crate) fn set_optional(&mut self, is_optional: bool) {
        self.is_optional = is_optional;
    }

    pub(crate) fn retries_until(&self) -> Instant {
        self.retries_until
    }

    /// Makes the call's time count from `started`, as after a pause.
    pub(crate) fn count_from(&mut self, started: Instant) {
        self.started = started;
    }

    pub(crate) fn retry_until(&mut self, until: Instant) {
        self.retries_until = until;
    }

    /// Whether `fault` ends the call, although the call has time left for retries.
    pub(crate) fn gives_up_at(&self, fault: &Fault) -> bool {
        self.patience.gives_up_at(fault)
    }

    pub(crate) fn faults(&self) -> u32 {
        self.faults
    }

    /// The deadline of a request that is made at `now`.
    pub fn deadline(&mut self, now: Instant) -> ReplyDeadline {
        let limits = if self.is_optional { self.limits.for_optional_call() } else { self.limits };
        let timeout = limits.reply_timeout;
        let call_end = self.retries_until.max(self.started + timeout);
        let own = call_end.min(now + timeout).max(now + limits.last_reply());
        let until = match self.last_until {
            Some(shared) if self.shares_deadline => {
                self.shares_deadline = false;
                shared
            }
            _ => own,
        };
        let is_first = self.last_until.replace(until).is_none();
        let late_reply = match self.patience.silence() {
            Some(silence) => limits.late_reply().min(silence / 2),
            None => limits.late_reply(),
        };
        ReplyDeadline {
            until,
            after_reply: if is_first { timeout } else { limits.last_reply() },
            cap: self.started + self.limits.slow_call(),
            is_optional: self.is_optional,
            reconnect_after: (self.faults == 0).then_some(late_reply),
            patience: self.patience,
        }
    }

    pub(crate) fn on_reply(&mut self) {
        self.faults = 0;
    }

    /// Counts a fault, and returns whether to repeat its request at once. That is done once for a
    /// fault of the connection, which may have died since its last use while the server is well.
    /// Other calls may replace the connection again, and then it is repeated within its deadline.
    pub fn repeats_after(&mut self, now: Instant, fault: &Fault) -> bool {
        self.faults += 1;
        if self.patience.gives_up_at(fault) {
            return false;
        }
        let is_first = self.faults == 1;
        let is_replaced = fault.has_new_connection();
        if !(is_first || is_replaced) || !fault.code.is_empty() || !fault.may_pass() {
            return false;
        }
        if is_first && is_replaced || now < self.retries_until {
            return true;
        }
        self.shares_deadline = self.last_until.is_some_and(|until| now < until);
        self.shares_deadline
    }

    /// Whether a release or a write is sent again after `fault`, because its `client` would, or
    /// because the call has time until `needed`.
    pub(crate) fn retries_after(
        &mut self,
        now: Instant,
        fault: &Fault,
        client: &mut ClientRetries,
        needed: Instant,
    ) -> bool {
        if client.go_on_after(now, fault) {
            // The server may fall silent late in the call, and then gets the whole `reply_timeout`.
            self.started = now;
            self.last_until = None;
            return true;
        }
        needed < self.retries_until && !self.patience.gives_up_at(fault)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn at(ms: u64) -> Instant {
        Instant(0) + Duration::from_millis(1_000_000 + ms)
    }

    fn call(block_ms: u64) -> CallTimer {
        CallTimer::new(TimeLimits::default(), at(0), at(block_ms))
    }

    fn broke() -> Fault {
        Fault::unknown("the connection broke")
    }

    #[test]
    fn try_on_a_silent_server_ends_at_the_reply_timeout_with_its_repeat() {
        let mut timer = call(0);
        assert_eq!(timer.deadline(at(0)).after(None), at(3000));
        assert!(!timer.clone().repeats_after(at(3000), &broke()), "no time is left");
        assert!(timer.repeats_after(at(2900), &broke()));
        let repeat = timer.deadline(at(2900));
        assert_eq!((repeat.after(None), repeat.reconnect_after), (at(3000), None));
        assert!(!timer.repeats_after(at(2950), &broke()), "one repeat is enough");
    }

    #[test]
    fn first_attempt_goes_on_while_it_is_answered_up_to_the_cap() {
        let deadline = call(0).deadline(at(0));
        assert_eq!(deadline.after(Some(at(2500))), at(5500));
        assert_eq!(deadline.after(Some(at(14_000))), at(15_000));
    }

    #[test]
    fn request_is_repeated_on_a_new_connection_however_long_that_took_to_open() {
        let mut timer = call(0);
        timer.deadline(at(0));
        assert!(timer.repeats_after(at(3500), &broke().with_new_connection()));
        assert_eq!(timer.deadline(at(3500)).after(None), at(4500));
    }

    #[test]
    fn wait_ends_a_second_after_its_block_time_or_at_the_reply_timeout() {
        for (block_ms, end_ms) in [(5000, 6000), (500, 3000)] {
            let mut timer = call(block_ms);
            timer.deadline(at(0));
            assert_eq!(timer.deadline(at(block_ms)).after(None), at(end_ms));
        }
    }

    #[test]
    fn reply_of_the_server_is_not_a_reason_to_repeat_at_once() {
        assert!(!call(5000).repeats_after(at(1), &Fault::of_server("LOADING the data")));
    }
}
