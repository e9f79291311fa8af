//! The time that a wait has left for further requests. Its timeout does not run at a server that
//! has just started, nor during any failover pause with `--wait-out-pause`.

use super::server_wait::RECONNECT_BACKOFF;
use crate::args::BusyArgs;
use redismutex::{Cause, Error};
use redismutex_core::SHORTEST_DELAY;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// How often to ask during a pause, because a proof or an operator may end it early.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SIGNAL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The time left of a wait. It stands still in a pause that does not count.
pub(super) struct WaitBudget {
    left: Cell<Duration>,
    updated: Cell<Instant>,
    waits_out_pause: bool,
    young_wait: Cell<Duration>,
}

impl WaitBudget {
    /// The budget of a wait that began at `began`.
    pub(super) fn new(args: &BusyArgs, began: Instant) -> Self {
        Self {
            left: Cell::new(args.timeout()),
            updated: Cell::new(began),
            waits_out_pause: args.wait_out_pause,
            young_wait: Cell::default(),
        }
    }

    /// Takes the present faults of the wait.
    pub(super) fn observe(&self, faults: &[Cause]) {
        let is_young = faults.iter().any(|cause| cause.fault().is_young_wait());
        if is_young {
            self.young_wait.set(self.young_wait.get() + self.updated.get().elapsed());
        }
        let is_paused = faults.iter().any(|cause| cause.retry_after().is_some());
        self.update(is_young || is_paused && self.waits_out_pause);
    }

    /// The time spent at a server that had just started, which counts against no limit.
    pub(super) fn young_wait(&self) -> Duration {
        self.young_wait.get()
    }

    /// Charges the time since the last update, unless it was spent in a pause.
    fn update(&self, is_paused: bool) {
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
