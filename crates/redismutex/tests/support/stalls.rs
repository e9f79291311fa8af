//! Timing for tests whose limit is shorter than a stall of a busy machine.

use redismutex_testkit::Server;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

const PING_INTERVAL: Duration = Duration::from_millis(5);
/// Any further time between two replies is a stall.
const LONGEST_GAP: Duration = Duration::from_millis(100);

/// How long `work` takes, less the time in which this process or `server` did not run.
///
/// Pings on a separate connection reveal a stall. They go on while only the library
/// waits, so such a wait counts in full.
pub(crate) fn time_without_stalls(server: &Server, work: impl FnOnce()) -> Duration {
    let admin = server.admin();
    let (working, ended) = channel::<()>();
    let (mut total, mut last) = (Duration::ZERO, Instant::now());
    let clock = thread::spawn(move || {
        while ended.recv_timeout(PING_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            admin.cmd(&["PING"]);
            let now = Instant::now();
            total += (now - last).min(LONGEST_GAP);
            last = now;
        }
        total + last.elapsed().min(LONGEST_GAP)
    });
    work();
    drop(working);
    clock.join().unwrap()
}
