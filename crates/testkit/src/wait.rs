//! The time limits of all tests, and polling for a condition.

use std::thread;
use std::time::{Duration, Instant};

/// The limit of every wait for something that must happen. A test that passes never reaches it.
/// It is shorter than [`LONG_LEASE`], so that an expiry cannot pass for a release.
pub const PATIENCE: Duration = Duration::from_secs(45);

/// The expiry for a test whose subject is not the end of a lease: no stall of a busy machine ends
/// it. It is the default `longest_lease`, so it is granted in one piece.
pub const LONG_LEASE: Duration = Duration::from_secs(60);

/// The expiry for a test that waits for a renewal, which is due after a third of it. It outlasts a
/// stall of the other two thirds.
pub const RENEWED_LEASE: Duration = Duration::from_secs(6);

/// A lease, pause or block time that must not end a wait by itself. Even the first renewal of such
/// a lease comes after [`PATIENCE`].
pub const BEYOND_PATIENCE: Duration = Duration::from_secs(600);

/// `url` with [`PATIENCE`] as its `reply_timeout`. The `url` of each fixture has that already. A
/// test whose subject is silence, or the text of a URL, takes the fixture's `bare_url` instead.
#[must_use]
pub fn patient(url: impl Into<String>) -> String {
    let url = url.into();
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}reply_timeout={}", PATIENCE.as_secs())
}

/// Sleeps between two polls of a wait that ends at `deadline`, after `patience` in all. A long wait
/// polls less often, because its polls would otherwise be much of its test's CPU time.
fn pause(deadline: Instant, patience: Duration) {
    let waited = (Instant::now() + patience).saturating_duration_since(deadline);
    thread::sleep((waited / 20).clamp(ms(5), ms(50)));
}

/// Polls `ask` until it returns `Ok`. Panics after [`PATIENCE`], with `what` and the last error.
pub(crate) fn until<T>(what: &str, mut ask: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match ask() {
            Ok(answer) => return answer,
            Err(why) if Instant::now() > deadline => {
                panic!("waited {PATIENCE:?} in vain until {what}: {why}")
            }
            Err(_) => pause(deadline, PATIENCE),
        }
    }
}

/// Polls `condition` until it is true. Panics after [`PATIENCE`], at the caller's line.
#[track_caller]
pub fn eventually(condition: impl FnMut() -> bool) {
    assert!(within(PATIENCE, condition), "the condition stayed false for {PATIENCE:?}");
}

/// Polls `condition`, and returns whether it has become true within `patience`.
pub fn within(patience: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + patience;
    while !condition() {
        if Instant::now() > deadline {
            return false;
        }
        pause(deadline, patience);
    }
    true
}

#[must_use]
pub const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A condition for [`eventually`]: the lease whose time `remaining` tells was renewed after this
/// call. The condition panics if the lease is lost.
pub fn next_renewal(remaining: impl Fn() -> Duration) -> impl FnMut() -> bool {
    // The order of the readings makes `end` too late and later ends too early, whatever stalls.
    let left = remaining();
    let end = Instant::now() + left + Duration::from_millis(100);
    move || {
        let (now, left) = (Instant::now(), remaining());
        assert!(!left.is_zero(), "the lease was lost, not renewed");
        now + left > end
    }
}
