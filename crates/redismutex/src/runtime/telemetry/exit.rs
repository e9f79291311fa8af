//! A thread that has used a mutex waits at its end until the background's events are reported.
//!
//! Otherwise a program that exits at once loses them, such as the loss for which it exits. As in
//! `sys::thread_end`, a thread-local destructor also covers a return from `main`.

use super::is_reporting;
use crate::sys::clock;
use std::time::Duration;

/// The longest wait for a subscriber, which may hang.
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

thread_local! {
    static WAIT: WaitForEvents = const { WaitForEvents };
}

struct WaitForEvents;

/// Delays the end of this thread while events are being reported.
pub(crate) fn report_before_thread_end() {
    // Windows runs the destructors after it has ended the thread that reports.
    if cfg!(all(any(feature = "tracing", feature = "metrics"), not(windows))) {
        // This fails in a later thread-local destructor.
        let _ = WAIT.try_with(|_| {});
    }
}

impl Drop for WaitForEvents {
    fn drop(&mut self) {
        let until = clock::now() + REPORT_TIMEOUT;
        while is_reporting() && clock::now() < until {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
