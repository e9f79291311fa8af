//! The clock that measures leases.
//!
//! On Linux, macOS and Windows it keeps counting while the machine is suspended, which
//! [`std::time::Instant`] does not do on Linux. On Unix all processes of the machine share it. For
//! drivers that use [`redismutex_core::external`].

pub use redismutex_core::Instant;

/// The current time. Only differences are meaningful.
pub fn now() -> Instant {
    Instant(nanoseconds())
}

/// `CLOCK_BOOTTIME` includes suspend.
#[cfg(all(any(target_os = "linux", target_os = "android"), not(redismutex_other_unix)))]
fn nanoseconds() -> u64 {
    read(rustix::time::ClockId::Boottime)
}

/// `CLOCK_MONOTONIC` includes suspend on macOS. Where it does not, a holder that was suspended past
/// its lease notices the loss at its next request.
#[cfg(all(unix, any(not(any(target_os = "linux", target_os = "android")), redismutex_other_unix)))]
fn nanoseconds() -> u64 {
    /// The imitation of macOS has its steps of 1 µs.
    const STEP: u64 = if cfg!(redismutex_other_unix) { 1000 } else { 1 };

    after_last_reading(read(rustix::time::ClockId::Monotonic) / STEP * STEP)
}

#[cfg(unix)]
fn read(clock: rustix::time::ClockId) -> u64 {
    let time = rustix::time::clock_gettime(clock);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

/// The standard library reads `QueryPerformanceCounter`, which includes standby and hibernation.
#[cfg(windows)]
fn nanoseconds() -> u64 {
    use std::sync::LazyLock;

    /// The first reading is a day after zero, because `Instant(0)` stands for the distant past.
    const FIRST_READING: u64 = 86_400 * 1_000_000_000;
    static START: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);

    after_last_reading(FIRST_READING + START.elapsed().as_nanos() as u64)
}

/// Makes each reading later than the one before, because the engine orders replies and messages by
/// their timestamps. The clock ticks only every 100 ns on Windows, and every 1 µs on macOS.
#[cfg(any(not(any(target_os = "linux", target_os = "android")), redismutex_other_unix))]
fn after_last_reading(counted: u64) -> u64 {
    use std::sync::atomic::{AtomicU64, Ordering};

    static LAST: AtomicU64 = AtomicU64::new(0);

    LAST.fetch_max(counted, Ordering::Relaxed);
    LAST.fetch_add(1, Ordering::Relaxed)
}

#[cfg(all(test, any(not(target_os = "linux"), redismutex_other_unix)))]
mod tests {
    #[test]
    fn readings_within_one_tick_keep_their_order() {
        let readings = Vec::from_iter((0..10_000).map(|_| super::now()));
        assert!(readings.is_sorted_by(|one, next| one < next));
    }
}
