//! The commands that run more than once: `once --repeat` and `lead`.

use super::interrupt::sleep;
use super::kept_mutex::KeptMutex;
use super::periods::OnceSchedule;
use super::{RunOutcome, run_once};
use crate::args::RunArgs;
use crate::exit::{self, Failure};
use crate::report::{Event, Reporter};
use crate::signals::{Signals, is_deliberate_stop};
use nix::sys::signal::SigSet;
use redismutex::clock;
use redismutex_core::machine::{AttemptOutcome, Repeat};
use std::cell::RefCell;
use std::rc::Rc;

/// `lead`. Acquires the lock again after each loss, until the command exits, a signal arrives or an
/// error is permanent.
pub(crate) fn lead(args: &RunArgs) -> Result<u8, Failure> {
    super::validate::require_lock(args, "lead", "be the leader")?;
    // It does not start again if the lock was lost while the command was shutting down.
    run_repeatedly(args, None, &Repeat::leader().into(), Signals::is_terminating)
}

/// `once --repeat`. Runs until a signal arrives or an error is permanent.
pub(super) fn repeat(args: &RunArgs, periods: &OnceSchedule<'_>) -> Result<u8, Failure> {
    run_repeatedly(args, Some(periods), &periods.machine, Signals::got_termination_signal)
}

/// `is_ended` asks for a signal that the outcome does not show, as a signalled command may still
/// exit with 0.
fn run_repeatedly(
    args: &RunArgs,
    periods: Option<&OnceSchedule<'_>>,
    machine: &RefCell<Repeat>,
    is_ended: fn(&Signals) -> bool,
) -> Result<u8, Failure> {
    if args.wait_for_server.is_some() {
        return Err(Failure::usage(
            "`lead` and `once --repeat` wait for the server without limit: leave out \
             --wait-for-server",
        ));
    }
    // The caller's signal mask is restored for each attempt, so that every command inherits it.
    let mask = SigSet::thread_get_mask();
    let signals = Rc::new(Signals::catch_all()?);
    signals.withholds_term.set(periods.is_some_and(|it| it.args.finish_run));
    let kept = KeptMutex::new(&args.server);
    loop {
        let _ = mask.map(|mask| mask.thread_set_mask());
        let end = run_once(args, periods, Some(&signals), Some(&kept));
        let outcome = match end {
            _ if is_ended(&signals) => None,
            RunOutcome::Exit(_) => None,
            RunOutcome::Ran(_) => Some(AttemptOutcome::Ended),
            RunOutcome::Lost => Some(AttemptOutcome::Lost),
            RunOutcome::HadTurn(left) => Some(AttemptOutcome::HadTurn(left)),
            RunOutcome::Unavailable(_) => Some(AttemptOutcome::Unavailable),
        };
        let delay = outcome.and_then(|it| machine.borrow_mut().after(clock::now(), it));
        let Some(delay) = delay else { return Ok(end.code()) };
        // The backoff must not put off the try after which a refused login ends the process.
        let delay = match kept.login.time_left() {
            Some(left) if !left.is_zero() => delay.min(left),
            _ => delay,
        };
        if let Some(number) = sleep(&signals, delay) {
            let exit_code = exit::of_signal(number);
            if !is_deliberate_stop(number)
                && let Ok(report) = Reporter::for_run(args)
            {
                report.emit(&Event::Interrupted { number });
                report.emit(&Event::Done { exit_code });
            }
            return Ok(exit_code);
        }
    }
}
