//! The commands that run more than once: `once --repeat` and `lead`.

use super::interrupt::sleep;
use super::periods::Periods;
use super::{RunOutcome, run_once};
use crate::args::RunArgs;
use crate::exit::{self, Failure};
use crate::signals::Signals;
use nix::sys::signal::SigSet;
use std::rc::Rc;
use std::time::Duration;

/// The backoff while the server is unreachable. It doubles up to `LONGEST_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// `once --repeat`. Runs until a signal arrives or an error is permanent.
pub(super) fn repeat(args: &RunArgs, periods: &Periods<'_>) -> Result<u8, Failure> {
    // Restored for each run, so that every command inherits the caller's signal mask.
    let mask = SigSet::thread_get_mask();
    let signals = Rc::new(Signals::catch_all()?);
    let mut backoff = FIRST_PAUSE;
    loop {
        let _ = mask.map(|mask| mask.thread_set_mask());
        let end = run_once(args, Some(periods), Some(&signals));
        // `end` does not show a signal, because a signalled command may still exit with 0.
        if signals.got_termination_signal() {
            return Ok(end.code());
        }
        let pause = match end {
            RunOutcome::Exit(code) => return Ok(code),
            // The next attempt finds out when the next run is due.
            RunOutcome::Ran(_) | RunOutcome::Lost => Duration::ZERO,
            RunOutcome::HadTurn(left) | RunOutcome::Retry(_, left) => left,
            RunOutcome::Unavailable => {
                backoff = (backoff * 2).min(LONGEST_PAUSE);
                backoff / 2
            }
        };
        if !matches!(end, RunOutcome::Unavailable) {
            backoff = FIRST_PAUSE;
        }
        if let Some(number) = sleep(&signals, pause) {
            return Ok(exit::of_signal(number));
        }
    }
}

/// `lead`. Acquires the lock again after each loss, until the command exits, a signal arrives or an
/// error is permanent.
pub(crate) fn lead(args: &RunArgs) -> Result<u8, Failure> {
    // Restored for each run, so that every command inherits the caller's signal mask.
    let mask = SigSet::thread_get_mask();
    let signals = Rc::new(Signals::catch_all()?);
    let mut pause = FIRST_PAUSE;
    loop {
        let _ = mask.map(|mask| mask.thread_set_mask());
        let end = run_once(args, None, Some(&signals));
        // Do not start again if the lock was lost while the command was shutting down.
        if signals.is_terminating() {
            return Ok(end.code());
        }
        match end {
            RunOutcome::Lost => pause = FIRST_PAUSE,
            RunOutcome::Unavailable => pause = (pause * 2).min(LONGEST_PAUSE),
            end => return Ok(end.code()),
        }
        if let Some(number) = sleep(&signals, pause) {
            return Ok(exit::of_signal(number));
        }
    }
}
