//! A thread that ends waits for the replies to the releases of the guards that it has dropped.
//!
//! Writing a release is not enough: a server that cannot write a reply to a process that has ended
//! discards the requests that it has not read yet. With glibc, `exit` runs the thread-local
//! destructors of its caller, so the wait also covers `process::exit` and a return from `main`.

use super::clock;
use super::process::OwnerProcess;
use super::releases::{DetachedRelease, check};
use redismutex_core::Instant;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(1);

thread_local! {
    static DROPPED: RefCell<Option<DroppedGuards>> = const { RefCell::new(None) };
}

struct DroppedGuards {
    origin: OwnerProcess,
    releases: VecDeque<DetachedRelease>,
    until: Instant,
}

/// Delays the end of this thread until `release` is answered, or `until` has passed. `origin` is
/// the current process.
pub(crate) fn wait_at_thread_end(release: DetachedRelease, origin: OwnerProcess, until: Instant) {
    // Windows runs the destructors after it has ended the threads that would read the replies.
    if cfg!(windows) {
        return;
    }
    // This fails for a guard that a later thread-local destructor drops.
    let _ = DROPPED.try_with(|dropped| {
        let mut dropped = dropped.borrow_mut();
        // A forked child has inherited the releases of its parent.
        dropped.take_if(|it| it.origin != origin);
        let new = || DroppedGuards { origin, releases: VecDeque::new(), until };
        let dropped = dropped.get_or_insert_with(new);
        while dropped.releases.front().is_some_and(|oldest| !oldest.is_pending()) {
            dropped.releases.pop_front();
        }
        dropped.releases.push_back(release);
        dropped.until = dropped.until.max(until);
    });
}

impl Drop for DroppedGuards {
    fn drop(&mut self) {
        let mut releases = std::mem::take(&mut self.releases).into();
        while self.origin.is_here() && clock::now() < self.until && check(&mut releases) {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
