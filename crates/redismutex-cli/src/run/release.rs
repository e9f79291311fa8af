//! Releases the lock after the command has exited, at once or when `--min-hold` ends.

use super::cause::cause_of;
use super::guardian::BootInstant;
use super::held::HeldLock;
use super::interrupt::interrupting_signal;
use super::loss::LossContext;
use crate::args::RunArgs;
use crate::releases::SIGNAL_GRACE;
use crate::report::{Event, Reporter};
use crate::signals::{self, Signals};
use redismutex::Error;
use redismutex::blocking::{Turn, interruptible};
use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// After this wait for the record of a scheduled run, the user hears of it. A short stall of the
/// server must not make cron send a mail.
const SLOW_RECORD: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReleaseOutcome {
    Released,
    /// The request failed, timed out or was interrupted, so the lease may have to expire.
    Unconfirmed,
    /// The lock had already been lost.
    Lost,
}

/// Releases the lock. The library keeps the key for the `rest` of `--min-hold`. `was_valid` says
/// whether the lease was valid when the command exited, and `lease_end` until when.
pub(super) fn release(
    lock: HeldLock,
    was_valid: bool,
    lease_end: BootInstant,
    rest: Duration,
    signals: &Rc<Signals>,
    loss: &LossContext<'_>,
    report: &Reporter,
) -> ReleaseOutcome {
    let wait = InterruptibleWait::new(signals);
    let message = match wait.during(|| lock.release()) {
        Ok(()) => {
            report.emit(&Event::Released { kept: rest });
            return ReleaseOutcome::Released;
        }
        // If the lease was valid when the command exited, and merely expired during the release,
        // the work was protected, so that does not count as a loss.
        Err(Error::Lost { key, loss: why, .. })
            if !was_valid || why == redismutex::Loss::TakenAway =>
        {
            report.emit(&Event::LostBeforeExit {
                reason: loss.reason(Some(&key), lease_end, false, None),
            });
            return ReleaseOutcome::Lost;
        }
        Err(Error::Lost { .. } | Error::Interrupted) => wait.why(),
        Err(error) => cause_of(&error, loss.args),
    };
    // The work was done under the lock. A failed release only delays the next waiter until the
    // lease ends.
    report.emit(&Event::NotReleased { message: &message });
    ReleaseOutcome::Unconfirmed
}

/// Stores the exit code of a scheduled run. Without it, the run counts as one whose host died.
/// The same request usually releases the lock, so [`release`] has to follow.
pub(super) fn record_exit(
    turn: &Turn,
    exit_code: u8,
    args: &RunArgs,
    signals: &Rc<Signals>,
    report: &Reporter,
) {
    let wait = InterruptibleWait::new(signals);
    let on_tick = {
        let wait = wait.clone();
        let unaware = Cell::new((!args.quiet).then(|| report.clone()));
        move || {
            if wait.began.elapsed() >= SLOW_RECORD
                && let Some(report) = unaware.take()
            {
                report.emit(&Event::StillRecording);
            }
            wait.is_over()
        }
    };
    turn.guard().lease().begin_release();
    let message = match interruptible(on_tick, || turn.guard().note_end(exit_code)) {
        Ok(()) => return,
        Err(Error::Interrupted) => wait.why(),
        Err(error) => cause_of(&error, args),
    };
    report.emit(&Event::NotRecorded { exit_code, message: &message });
}

/// Limits the wait for the server's responses by signals.
#[derive(Clone)]
struct InterruptibleWait {
    signals: Rc<Signals>,
    began: Instant,
    signal: Rc<Cell<Option<i32>>>,
}

impl InterruptibleWait {
    fn new(signals: &Rc<Signals>) -> Self {
        Self { signals: signals.clone(), began: Instant::now(), signal: Rc::default() }
    }

    /// Runs `request`, and interrupts it when the wait is over.
    fn during<T>(&self, request: impl FnOnce() -> T) -> T {
        let wait = self.clone();
        interruptible(move || wait.is_over(), request)
    }

    fn is_over(&self) -> bool {
        self.signal.set(self.signal.get().or_else(|| interrupting_signal(&self.signals)));
        self.signal.get().is_some() && self.began.elapsed() >= SIGNAL_GRACE
    }

    fn why(&self) -> String {
        match self.signal.get() {
            Some(number) => {
                format!("{} interrupted the wait for the server", signals::name(number))
            }
            None => "the server did not answer in time".to_owned(),
        }
    }
}
