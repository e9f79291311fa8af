//! The time limits of all tests, and polling for a condition.

use std::thread;
use std::time::{Duration, Instant};

/// The limit of every wait for something that must happen. A test that passes never reaches it.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// The expiry for a test whose subject is not the end of a lease: no stall of a busy machine ends
/// it. It is the default `longest_lease`, so it is granted in one piece.
pub const LONG_LEASE: Duration = Duration::from_secs(60);

const PAUSE: Duration = Duration::from_millis(5);

/// Polls `ask` until it returns `Ok`. Panics after [`PATIENCE`], with `what` and the last error.
pub(crate) fn until<T>(what: &str, mut ask: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match ask() {
            Ok(answer) => return answer,
            Err(why) if Instant::now() > deadline => {
                panic!("waited {PATIENCE:?} in vain until {what}: {why}")
            }
            Err(_) => thread::sleep(PAUSE),
        }
    }
}

/// Polls `condition` until it is true. Panics after [`PATIENCE`], at the caller's line.
#[track_caller]
pub fn eventually(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "the condition stayed false for {PATIENCE:?}");
        thread::sleep(PAUSE);
    }
}
