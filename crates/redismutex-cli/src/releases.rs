//! Keeps the process from exiting before its releases have reached the servers.
//!
//! The library sends some releases in the background: that of a lock which came too late or was
//! not needed, and those to the servers that a quorum has outvoted.

use crate::signals::{Signals, terminations};
use redismutex::blocking::RedisMutex;
use redismutex::unstable::has_releases_in_flight;
use redismutex_core::sync::{Mutex, lock};
use std::time::{Duration, Instant};

/// Enough to connect to a distant server.
const LONGEST_WAIT: Duration = Duration::from_secs(2);
/// A signal interrupts a release only after this time, which is enough for a healthy server.
/// Otherwise the Ctrl-C that ended the command would also cancel the release.
pub(crate) const SIGNAL_GRACE: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Never dropped, because dropping the last handle would join the library's threads.
static MUTEXES: Mutex<Vec<RedisMutex>> = Mutex::new(Vec::new());

/// Makes the exit wait for the releases of `mutex` and its clones.
pub(crate) fn watch(mutex: &RedisMutex) {
    lock(&MUTEXES).push(mutex.clone());
}

/// Waits for the releases of every watched mutex. Each exit of the process calls this.
pub(crate) fn await_all() {
    let mutexes = lock(&MUTEXES).clone();
    wait_while(|| mutexes.iter().any(has_releases_in_flight));
}

/// Waits while `is_releasing`, until the limit or the second signal that asks this process to end.
pub(crate) fn wait_while(mut is_releasing: impl FnMut() -> bool) {
    if !is_releasing() {
        return;
    }
    let began = Instant::now();
    // Without handlers, the limit still ends the wait.
    let signals = Signals::catch().ok();
    while is_releasing() && began.elapsed() < LONGEST_WAIT {
        signals.iter().for_each(|signals| drop(signals.pending()));
        if terminations() >= 2 && began.elapsed() >= SIGNAL_GRACE {
            return;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
