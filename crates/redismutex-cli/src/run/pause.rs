//! The time that a wait has left for further requests. With `--wait-out-pause`, its timeout does
//! not run during a failover pause.

use super::connect::RECONNECT_BACKOFF;
use redismutex::Error;
use redismutex_core::SHORTEST_DELAY;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// How often to ask during a pause, because a proof or an operator may end it early.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SIGNAL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The time left of a wait. It stands still while the server is in a failover pause.
pub(super) struct WaitBudget {
    left: Cell<Duration>,
    updated: Cell<Instant>,
}

impl WaitBudget {
    /// The budget of a wait that began at `began`.
    pub(super) fn new(timeout: Duration, began: Instant) -> Self {
        Self { left: Cell::new(timeout), updated: Cell::new(began) }
    }

    /// Charges the time since the last update, unless it was spent in a pause.
    pub(super) fn update(&self, is_paused: bool) {
        let spent = self.updated.replace(Instant::now()).elapsed();
        if !is_paused {
            self.left.set(self.left.get().saturating_sub(spent));
        }
    }

    /// The block time of another try at a server that is not ready, or `None` if the wait is over.
    /// This sleeps first.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if `is_interrupted` returns `true` after the sleep.
    pub(super) fn retry_later(
        &self,
        is_interrupted: impl Fn() -> bool,
    ) -> Result<Option<Duration>, Error> {
        std::thread::sleep(RECONNECT_BACKOFF);
        if is_interrupted() {
            return Err(Error::Interrupted);
        }
        self.update(false);
        Ok(Some(self.left.get()).filter(|left| *left >= SHORTEST_DELAY))
    }

    /// The block time of another try after `error`, or `None` if the wait is over. In a pause, this
    /// sleeps first.
    ///
    /// # Errors
    /// [`Error::Interrupted`] if `is_interrupted` returns `true` during the sleep.
    pub(super) fn retry(
        &self,
        error: &Error,
        is_interrupted: impl Fn() -> bool,
    ) -> Result<Option<Duration>, Error> {
        let pause = error.retry_after();
        self.update(pause.is_some());
        let left = Some(self.left.get()).filter(|left| *left >= SHORTEST_DELAY);
        let Some(pause) = pause else {
            let was_busy = matches!(error, Error::BlockTimeExceeded { .. });
            return Ok(if was_busy { left } else { None });
        };
        let until = Instant::now() + pause.min(POLL_INTERVAL);
        while let Some(rest) = until.checked_duration_since(Instant::now()) {
            std::thread::sleep(rest.min(SIGNAL_CHECK_INTERVAL));
            self.update(true);
            if is_interrupted() {
                return Err(Error::Interrupted);
            }
        }
        self.update(true);
        Ok(Some(left.unwrap_or_default()))
    }
}
