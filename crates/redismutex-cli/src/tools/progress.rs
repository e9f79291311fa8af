//! The progress line of a slow `ls`.

use crate::text;
use std::io::{self, Write as _};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

const SHOWN_AFTER: Duration = Duration::from_secs(1);
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// Runs `scan`. From a second after `began`, a terminal on standard error shows the number of
/// `examined` keys. The line is erased before this function returns.
pub(super) fn with_progress<T>(
    began: Instant,
    examined: &AtomicUsize,
    scan: impl FnOnce() -> T,
) -> T {
    if !text::is_interactive(&io::stderr()) {
        return scan();
    }
    let (running, finished) = channel::<()>();
    let draw = move || {
        let mut wait = SHOWN_AFTER.saturating_sub(began.elapsed());
        let mut is_shown = false;
        while finished.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
            let keys = examined.load(Ordering::Relaxed);
            let took = text::span(began.elapsed());
            let line = format!("looking for locks: about {keys} keys scanned in {took}");
            // Wrapping is off while the line is written, because only one row is erased.
            write(&format!("\r\x1b[?7l\x1b[2m{line}\x1b[0m\x1b[K\x1b[?7h"));
            wait = REDRAW_INTERVAL;
            is_shown = true;
        }
        if is_shown {
            write("\r\x1b[K");
        }
    };
    thread::scope(|scope| {
        // Dropping the sender ends the thread. If the thread cannot start, no progress is shown.
        let _running = running;
        let _ = thread::Builder::new().name("progress".into()).spawn_scoped(scope, draw);
        scan()
    })
}

fn write(text: &str) {
    let _ = io::stderr().write_all(text.as_bytes());
}
