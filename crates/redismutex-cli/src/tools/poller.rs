//! Polls the server on a separate thread, so that a hanging server does not delay key presses,
//! signals or the warning that the data is stale.

use crate::exit::Failure;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

/// After a slow poll, the sleep is this many times as long, to limit the load on the server.
const BACKOFF_FACTOR: u32 = 3;
const MAX_BACKOFF: Duration = Duration::from_secs(2);

pub(super) fn interval_after(took: Duration, shortest: Duration) -> Duration {
    (took * BACKOFF_FACTOR).min(MAX_BACKOFF).max(shortest)
}

/// Receives the results of the polling thread, which exits after this value is dropped.
pub(super) struct Poller<T>(Receiver<T>);

impl<T: Send + 'static> Poller<T> {
    /// Calls `poll` with at least `interval` between two calls.
    pub(super) fn start(
        interval: Duration,
        mut poll: impl FnMut() -> T + Send + 'static,
    ) -> Result<Self, Failure> {
        Self::with_idle((), interval, move |()| poll(), |(), interval| thread::sleep(interval))
    }

    /// Like [`Self::start`], but polls `source` and spends each interval in `idle`.
    pub(super) fn with_idle<S: Send + 'static>(
        mut source: S,
        interval: Duration,
        mut poll: impl FnMut(&mut S) -> T + Send + 'static,
        idle: fn(&mut S, Duration),
    ) -> Result<Self, Failure> {
        // At most one result is queued, as old results are of no use.
        let (sender, receiver) = sync_channel(1);
        let poll = move || loop {
            let began = Instant::now();
            let result = poll(&mut source);
            let interval = interval_after(began.elapsed(), interval);
            if sender.send(result).is_err() {
                return;
            }
            idle(&mut source, interval);
        };
        super::spawn("poller", poll)?;
        Ok(Self(receiver))
    }

    pub(super) fn next_within(&self, limit: Duration) -> Option<T> {
        self.0.recv_timeout(limit).ok()
    }
}
