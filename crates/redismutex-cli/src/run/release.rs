//! Giving the lock back when the command has ended, at once or when `--min-hold` ends.
//!
//! Knows how long a server may take to answer, and that a signal ends the waiting for it.

use super::guardian::BootInstant;
use super::interrupt::interrupting_signal;
use super::loss::LossContext;
use crate::report::{Event, Report};
use crate::signals::{self, Signals};
use redismutex::Error;
use redismutex::blocking::{Guard, Turn, interruptible};
use redismutex_core::SHORTEST_EXPIRY;
use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// How long an answer is waited for: as long as the library waits for that of a release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// A signal ends the waiting only after this time: the Ctrl-C that ended the command comes to us,
/// too, and a server that is there answers sooner.
const SIGNAL_GRACE: Duration = Duration::from_millis(200);

/// What came of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReleaseOutcome {
    /// As it should be.
    Released,
    /// As well as the server let us.
    Unconfirmed,
    /// It was lost before.
    Lost,
    /// A signal ended the waiting: nothing else is to be waited for.
    Interrupted,
}

/// Gives the lock back, or keeps it for `rest`.
pub(super) fn release(
    guard: Guard,
    rest: Duration,
    signals: &Rc<Signals>,
    loss: &LossContext<'_>,
    report: &Report,
) -> ReleaseOutcome {
    let limit = if rest < SHORTEST_EXPIRY { Duration::MAX } else { RELEASE_TIMEOUT };
    let wait = ResponseWait::new(signals, limit);
    let was_valid = guard.is_valid();
    let lease_end = BootInstant::now().after(guard.remaining());
    let outcome = match rest < SHORTEST_EXPIRY {
        true => wait.during(|| guard.release()),
        false => keep(guard, rest, &wait),
    };
    let message = match outcome {
        Ok(()) => {
            report.emit(&Event::Released { kept: rest });
            return ReleaseOutcome::Released;
        }
        // A lease that was ours when the command ended, and ended while nobody answered, was not
        // lost.
        Err(Error::Lost { loss: why, .. }) if !was_valid || why == redismutex::Loss::TakenAway => {
            report.emit(&Event::LostLate { reason: loss.reason(lease_end, false, None) });
            return ReleaseOutcome::Lost;
        }
        Err(Error::Lost { .. } | Error::Interrupted) => wait.why(),
        Err(error) => error.to_string(),
    };
    let message = match rest < SHORTEST_EXPIRY {
        true => message,
        false => format!("{message}; that may be before --min-hold is over"),
    };
    // The work was done under the lock. A failed release only delays the next waiter until the
    // lease ends.
    report.emit(&Event::NotReleased { message: &message });
    if wait.signal.get().is_some() {
        ReleaseOutcome::Interrupted
    } else {
        ReleaseOutcome::Unconfirmed
    }
}

/// Notes how the run of a period went. Without that it counts as one whose host died.
pub(super) fn record_exit(turn: &Turn, exit_code: u8, signals: &Rc<Signals>, report: &Report) {
    let wait = ResponseWait::new(signals, Duration::MAX);
    let message = match wait.during(|| turn.guard().note_end(exit_code)) {
        Ok(()) => return,
        Err(Error::Interrupted) => wait.why(),
        Err(error) => error.to_string(),
    };
    report.emit(&Event::NotNoted { message: &message });
}

/// Lets the lease last for `rest` yet, and forgets it.
fn keep(mut guard: Guard, rest: Duration, wait: &ResponseWait) -> Result<(), Error> {
    // Twice: a renewal for the whole expiry that was on its way can come after the first.
    let mut outcome = Ok(());
    for _ in 0..2 {
        outcome = wait.during(|| guard.extend(rest));
        if outcome.is_err() {
            break;
        }
    }
    // Whatever came of it: to drop the guard would free the lock before its time.
    guard.leak();
    outcome
}

/// The waiting for answers.
#[derive(Clone)]
struct ResponseWait {
    signals: Rc<Signals>,
    began: Instant,
    limit: Duration,
    signal: Rc<Cell<Option<i32>>>,
}

impl ResponseWait {
    fn new(signals: &Rc<Signals>, limit: Duration) -> Self {
        Self { signals: signals.clone(), began: Instant::now(), limit, signal: Rc::default() }
    }

    /// Asks the server, for as long as the wait may last.
    fn during<T>(&self, ask: impl FnOnce() -> T) -> T {
        let wait = self.clone();
        interruptible(move || wait.is_over(), ask)
    }

    fn is_over(&self) -> bool {
        self.signal.set(self.signal.get().or_else(|| interrupting_signal(&self.signals)));
        let waited = self.began.elapsed();
        waited >= self.limit || self.signal.get().is_some() && waited >= SIGNAL_GRACE
    }

    fn why(&self) -> String {
        match self.signal.get() {
            Some(number) => format!("{} ended the waiting for an answer", signals::name(number)),
            None => "the server did not answer in time".to_owned(),
        }
    }
}
