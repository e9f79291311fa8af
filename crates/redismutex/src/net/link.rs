//! The state of the network path to the servers, shared by the connections of one mutex.

use redismutex_core::engine::Lane;
use redismutex_core::{DEFAULT_REPLY_TIMEOUT, TimeLimits};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

/// The setting and the measurement from which the [`TimeLimits`] follow, and what logins have
/// shown.
#[derive(Default)]
pub(crate) struct Link {
    reply_timeout: Option<Duration>,
    /// Whether no lease depends on the background connections.
    is_for_inspection: bool,
    round_trip_us: AtomicU32,
    takes_long_passwords: AtomicBool,
}

impl Link {
    pub(crate) fn new(reply_timeout: Option<Duration>) -> Self {
        Self { reply_timeout, ..Self::default() }
    }

    pub(crate) fn for_inspection(self, is_for_inspection: bool) -> Self {
        Self { is_for_inspection, ..self }
    }

    /// The limits for opening a connection of `lane`.
    pub(crate) fn connect_limits(&self, lane: Lane) -> TimeLimits {
        match lane {
            Lane::Background if !self.is_for_inspection => self.limits().for_leases(),
            Lane::Background | Lane::Callers => self.limits().for_connecting(),
        }
    }

    pub(crate) fn limits(&self) -> TimeLimits {
        TimeLimits {
            reply_timeout: self.reply_timeout.unwrap_or(DEFAULT_REPLY_TIMEOUT),
            round_trip: Duration::from_micros(self.round_trip_us.load(Ordering::Relaxed).into()),
        }
    }

    /// Whether a password above the limit of Redis has worked.
    pub(super) fn takes_long_passwords(&self) -> bool {
        self.takes_long_passwords.load(Ordering::Relaxed)
    }

    pub(super) fn set_takes_long_passwords(&self) {
        self.takes_long_passwords.store(true, Ordering::Relaxed);
    }

    pub(super) fn measured(&self, round_trip: Duration) {
        let micros = round_trip.as_micros().try_into().unwrap_or(u32::MAX);
        self.round_trip_us.store(micros, Ordering::Relaxed);
    }
}
