//! The time limits of the tests, and polling within them.

use redismutex_testkit::{Admin, LONG_LEASE, PATIENCE, within};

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

/// Whether `what` becomes true within [`PATIENCE`].
#[must_use = "this does not panic: assert the result, or call `until`"]
pub(crate) fn becomes_true(what: impl FnMut() -> bool) -> bool {
    within(PATIENCE, what)
}

/// Waits for the next renewal of the lock `key`.
#[track_caller]
pub(crate) fn await_renewal(admin: &Admin, key: &str) {
    let mut left = admin.pttl(key);
    let has_grown = || std::mem::replace(&mut left, admin.pttl(key)) < left;
    assert!(becomes_true(has_grown), "the lock is not renewed");
}

/// Polls `condition`, and fails with `what` if it stays false for [`PATIENCE`].
#[track_caller]
pub(crate) fn until(what: &str, condition: impl FnMut() -> bool) {
    assert!(becomes_true(condition), "never: {what}");
}
