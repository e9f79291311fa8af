//! The state of the network path to the servers, shared by the connections of one mutex.

use redismutex_core::{DEFAULT_REPLY_TIMEOUT, TimeLimits};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The setting and the measurement from which the [`TimeLimits`] follow.
#[derive(Default)]
pub(crate) struct Link {
    reply_timeout: Option<Duration>,
    round_trip_us: AtomicU32,
}

impl Link {
    pub(crate) fn new(reply_timeout: Option<Duration>) -> Self {
        Self { reply_timeout, ..Self::default() }
    }

    pub(crate) fn limits(&self) -> TimeLimits {
        TimeLimits {
            reply_timeout: self.reply_timeout.unwrap_or(DEFAULT_REPLY_TIMEOUT),
            round_trip: Duration::from_micros(self.round_trip_us.load(Ordering::Relaxed).into()),
        }
    }

    pub(super) fn measured(&self, round_trip: Duration) {
        let micros = round_trip.as_micros().try_into().unwrap_or(u32::MAX);
        self.round_trip_us.store(micros, Ordering::Relaxed);
    }
}
