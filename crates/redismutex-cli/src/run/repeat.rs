//! `redismutex once --repeat`: one period after another, where nothing else starts us.

use super::interrupt::sleep;
use super::periods::Periods;
use super::{RunOutcome, run_once};
use crate::args::RunArgs;
use crate::exit::{self, Failure};
use crate::signals::Signals;
use nix::sys::signal::SigSet;
use std::rc::Rc;
use std::time::Duration;

/// How long to wait for a server that is away; twice as long each time.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// Ends by a signal, or by a mistake that the next period does not mend.
pub(super) fn repeat(args: &RunArgs, periods: &Periods<'_>) -> Result<u8, Failure> {
    // Each run's command gets the mask that our caller wanted it to have.
    let mask = SigSet::thread_get_mask();
    let signals = Rc::new(Signals::catch_all()?);
    let mut backoff = FIRST_PAUSE;
    loop {
        let _ = mask.map(|mask| mask.thread_set_mask());
        let end = run_once(args, Some(periods), Some(&signals));
        // A command that was asked to end may have ended well.
        if signals.got_termination_signal() {
            return Ok(end.code());
        }
        let pause = match end {
            RunOutcome::Exit(code) => return Ok(code),
            // Asks when the next run is due.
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

/// Ends with the command, by a signal, or by a mistake that trying again does not mend.
pub(crate) fn lead(args: &RunArgs) -> Result<u8, Failure> {
    // Each term's command gets the mask that our caller wanted it to have.
    let mask = SigSet::thread_get_mask();
    let signals = Rc::new(Signals::catch_all()?);
    let mut pause = FIRST_PAUSE;
    loop {
        let _ = mask.map(|mask| mask.thread_set_mask());
        let end = run_once(args, None, Some(&signals));
        // It may have lost the lock meanwhile.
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
