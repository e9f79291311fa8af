//! Polls the server on a separate thread, so that a hanging server does not delay key presses,
//! signals or the warning that the data is stale.

use crate::exit::Failure;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

/// After a slow poll, the pause is this many times its duration, to limit the load on the server.
const PAUSE_FACTOR: u32 = 3;
const LONGEST_EXTRA_PAUSE: Duration = Duration::from_secs(2);

pub(super) fn pause_after(took: Duration, shortest: Duration) -> Duration {
    (took * PAUSE_FACTOR).min(LONGEST_EXTRA_PAUSE).max(shortest)
}

/// Receives the results of the polling thread, which exits after this value is dropped.
pub(super) struct Poller<T>(Receiver<T>);

impl<T: Send + 'static> Poller<T> {
    /// Calls `poll` with at least `pause` between two calls.
    pub(super) fn start(
        pause: Duration,
        mut poll: impl FnMut() -> T + Send + 'static,
    ) -> Result<Self, Failure> {
        Self::with_idle((), pause, move |()| poll(), |(), pause| thread::sleep(pause))
    }

    /// Like [`Self::start`], but polls `source` and spends each pause in `idle`.
    pub(super) fn with_idle<S: Send + 'static>(
        mut source: S,
        pause: Duration,
        mut poll: impl FnMut(&mut S) -> T + Send + 'static,
        idle: fn(&mut S, Duration),
    ) -> Result<Self, Failure> {
        // At most one result is queued, as old results are of no use.
        let (sender, receiver) = sync_channel(1);
        let poll = move || loop {
            let began = Instant::now();
            let result = poll(&mut source);
            let pause = pause_after(began.elapsed(), pause);
            if sender.send(result).is_err() {
                return;
            }
            idle(&mut source, pause);
        };
        super::spawn("poller", poll)?;
        Ok(Self(receiver))
    }

    pub(super) fn next_within(&self, limit: Duration) -> Option<T> {
        self.0.recv_timeout(limit).ok()
    }
}
