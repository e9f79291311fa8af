//! The time limits of the tests, as the command line takes them.

#![allow(dead_code, reason = "each test binary uses its own part of it")]

use redismutex_testkit::{LONG_LEASE, PATIENCE};

/// For a test that has to wait for a renewal or for the end of a lease. The first renewal comes
/// after 2 s, and may be more than 3 s late.
pub(crate) const SHORT_LEASE: &str = "6s";

/// Much longer than `PATIENCE`. With a lease of this length, a lock that becomes free was released.
pub(crate) const ENDLESS: &str = "10m";

/// `PATIENCE`, for `--wait` and `timeout`.
pub(crate) fn patience() -> &'static str {
    format!("{}s", PATIENCE.as_secs()).leak()
}

/// `LONG_LEASE`, for `--expiry`.
pub(crate) fn long_lease() -> &'static str {
    format!("{}s", LONG_LEASE.as_secs()).leak()
}
