//! `redismutex once --repeat`: one period after another, where nothing else starts us.

use super::line::ending;
use super::periods::Periods;
use super::{End, run_once};
use crate::args::RunArgs;
use crate::exit::{self, Failure};
use crate::signals::Signals;
use nix::sys::signal::SigSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// How long to wait for a server that is away; twice as long each time.
const PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// Ends by a signal, or by a mistake that the next period does not mend.
pub(super) fn repeat(args: &RunArgs, periods: &Periods<'_>) -> Result<u8, Failure> {
    // Each run's command gets the mask that our caller wanted it to have.
    let mask = SigSet::thread_get_mask();
    let signals = Rc::new(Signals::catch_all()?);
    let mut away = PAUSE;
    loop {
        let _ = mask.map(|mask| mask.thread_set_mask());
        let end = run_once(args, Some(periods), Some(&signals));
        // A command that was asked to end may have ended well.
        if signals.asked_to_end() {
            return Ok(end.code());
        }
        let pause = match end {
            End::Over(code) => return Ok(code),
            // Asks when the next run is due.
            End::Ran(_) | End::Lost => Duration::ZERO,
            End::HadTurn(left) | End::Retry(_, left) => left,
            End::Unavailable => {
                away = (away * 2).min(LONGEST_PAUSE);
                away / 2
            }
        };
        if !matches!(end, End::Unavailable) {
            away = PAUSE;
        }
        if let Some(number) = sleep(&signals, pause) {
            return Ok(exit::of_signal(number));
        }
    }
}

/// Returns the signal that ended it.
pub(super) fn sleep(signals: &Signals, pause: Duration) -> Option<i32> {
    let until = Instant::now() + pause;
    loop {
        if let Some(number) = ending(signals) {
            return Some(number);
        }
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return None;
        }
        signals.wait(None, Some(left));
    }
}
