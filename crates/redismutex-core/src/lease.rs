//! How long a lease lasts: the only place where a deadline is computed.
//!
//! The server starts the TTL when it executes the request, which is after the request was sent. So
//! a deadline that counts from the send time, less the clock drift, is never after the key's
//! expiry.

use crate::Instant;
use std::time::Duration;

/// The clocks of client and server may differ in rate by 1%.
const DRIFT_PARTS: u32 = 100;
/// Covers rounding: times are sent in whole milliseconds, and keys expire at whole milliseconds.
pub(crate) const ROUNDING_MARGIN: Duration = Duration::from_millis(2);

/// The deadline for a TTL of `left`, set or read by a request that was first sent at `sent`.
pub fn deadline(sent: Instant, left: Duration) -> Instant {
    (sent + (left - left / DRIFT_PARTS)).earlier(ROUNDING_MARGIN)
}

/// The TTL to request so that [`deadline`] is at least `valid` after the send time.
pub fn length_for(valid: Duration) -> Duration {
    let with_margin = valid + ROUNDING_MARGIN;
    with_margin + with_margin / (DRIFT_PARTS - 1) + Duration::from_nanos(1)
}

/// A server timestamp, with the local time at which its request was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReading {
    /// When the request was first sent, by the local clock.
    pub sent: Instant,
    /// The server's time in the reply, in microseconds.
    pub server_us: u64,
}

/// The deadline of a grant of `expiry` that came by Pub/Sub. The server made the grant at its time
/// `granted_us`, and the client read the message at `received`.
///
/// `reading` comes from the waiter's last "busy" reply. The grant was made `granted_us -
/// reading.server_us` after that reply, and the reply came after `reading.sent`. The time of the
/// grant is capped at `received`, in case the server's clock jumped forward in between.
///
/// Returns `None` if the grant is not later than `reading`: that reply said "busy", so the grant
/// had already ended.
pub fn pushed_deadline(
    reading: ClockReading,
    granted_us: u64,
    received: Instant,
    expiry: Duration,
) -> Option<Instant> {
    let between = granted_us.checked_sub(reading.server_us).filter(|us| *us > 0)?;
    let between = Duration::from_micros(between);
    let granted = (reading.sent + between).min(received);
    Some(deadline(granted, expiry).earlier(between / DRIFT_PARTS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const fn secs(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    #[test]
    fn deadline_counts_from_the_sending_not_the_reply() {
        let sent = Instant(5_000_000_000);
        assert_eq!(deadline(sent, secs(10)), sent + Duration::from_millis(9_898));
    }

    #[test]
    fn a_lease_too_short_to_use_is_past_at_once() {
        let sent = Instant(5_000_000_000);
        assert!(deadline(sent, Duration::from_millis(1)) < sent);
    }

    #[test]
    fn server_clock_jump_does_not_lengthen_a_pushed_lease() {
        let reading = ClockReading { sent: Instant(1_000_000_000), server_us: 50 };
        let received = Instant(1_100_000_000);
        let honest = pushed_deadline(reading, 50 + 100_000, received, secs(7));
        let jumped = pushed_deadline(reading, 50 + 3_600_000_000, received, secs(7));
        assert!(jumped.unwrap() <= honest.unwrap());
    }

    #[test]
    fn grant_older_than_a_busy_reply_is_ignored() {
        let reading = ClockReading { sent: Instant(1_000_000_000), server_us: 50 };
        for granted_us in [0, 49, 50] {
            let deadline = pushed_deadline(reading, granted_us, Instant(1_100_000_000), secs(7));
            assert_eq!(deadline, None);
        }
    }

    proptest! {
        #[test]
        fn length_for_a_time_is_valid_for_that_time(valid_ns in 0u64..100_000_000_000) {
            let (sent, valid) = (Instant(5_000_000_000), Duration::from_nanos(valid_ns));
            let end = deadline(sent, length_for(valid));
            prop_assert!(end >= sent + valid && end <= sent + valid + Duration::from_nanos(10));
        }

        /// A server whose clock runs at a rate within the allowed drift never ends the lease before
        /// we do.
        #[test]
        fn the_server_never_ends_a_pushed_lease_first(
            to_reply in 0u64..2_000_000_000,
            to_grant in 0u64..60_000_000_000,
            to_read in 0u64..5_000_000_000,
            expiry_ms in 5u64..60_000,
            rate_ppm in -4_000i64..4_000,
        ) {
            // `served` and `granted` are true times; the server's clock runs fast or slow by
            // `rate_ppm`.
            let server = |true_ns: u64| (true_ns as i128 * (1_000_000 + i128::from(rate_ppm)) / 1_000_000) as u64;
            let sent = Instant(1_000_000_000);
            let served = sent.0 + to_reply;
            let granted = served + to_grant;
            let reading = ClockReading { sent, server_us: server(served) / 1000 };
            let expiry = Duration::from_millis(expiry_ms);
            let ours = pushed_deadline(reading, server(granted) / 1000, Instant(granted + to_read), expiry);
            let Some(ours) = ours else { return Ok(()) };
            let expiry_true = expiry_ms as i128 * 1_000_000 * 1_000_000 / (1_000_000 + i128::from(rate_ppm));
            prop_assert!(i128::from(ours.0) <= i128::from(granted) + expiry_true);
        }
    }
}
