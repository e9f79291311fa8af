//! The clock that measures leases.
//!
//! It keeps counting while the machine is suspended, unlike [`std::time::Instant`] on Linux, and
//! all processes of the machine share it. For drivers that use [`redismutex_core::external`].

pub use redismutex_core::Instant;
use rustix::time::{ClockId, clock_gettime};

/// `CLOCK_BOOTTIME` includes suspend. On other systems, a holder that was suspended past its lease
/// notices the loss at its next request.
#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CLOCK: ClockId = ClockId::Monotonic;

/// The current time. Only differences are meaningful.
pub fn now() -> Instant {
    let time = clock_gettime(CLOCK);
    Instant(time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64)
}
