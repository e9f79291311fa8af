//! Looks again and again from a thread of its own: a server that hangs must not make a command deaf
//! to keys and signals, nor keep it from saying how old its picture is.

use std::io;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

/// A look that takes long is followed by a pause this many times as long, so that the server has
/// most of its time for others.
const PAUSE_FACTOR: u32 = 3;
const LONGEST_EXTRA_PAUSE: Duration = Duration::from_secs(2);

/// The pause after a look that took `took`: at least `shortest`.
pub(super) fn pause_after(took: Duration, shortest: Duration) -> Duration {
    (took * PAUSE_FACTOR).min(LONGEST_EXTRA_PAUSE).max(shortest)
}

/// The looks, as they come. The thread ends with the first that nobody wants.
pub(super) struct Poller<T>(Receiver<T>);

impl<T: Send + 'static> Poller<T> {
    /// Calls `poll` with at least `pause` between two calls.
    pub(super) fn start(
        pause: Duration,
        mut poll: impl FnMut() -> T + Send + 'static,
    ) -> io::Result<Self> {
        // One at most waits to be shown: what is older is of no interest.
        let (sender, receiver) = sync_channel(1);
        let poll = move || loop {
            let began = Instant::now();
            let result = poll();
            let pause = pause_after(began.elapsed(), pause);
            if sender.send(result).is_err() {
                return;
            }
            thread::sleep(pause);
        };
        thread::Builder::new().name("poller".into()).spawn(poll)?;
        Ok(Self(receiver))
    }

    /// The next look, if it comes within `limit`.
    pub(super) fn next_within(&self, limit: Duration) -> Option<T> {
        self.0.recv_timeout(limit).ok()
    }
}
