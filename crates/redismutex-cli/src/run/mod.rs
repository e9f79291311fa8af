//! `redismutex run`, `once` and `lead`: acquire a lock, run a command, release the lock.

mod acquire;
mod attempt;
mod cause;
mod connect;
mod fault_watch;
pub(crate) mod guardian;
mod held;
mod hooks;
mod interrupt;
mod kept_mutex;
mod loss;
mod output;
mod periods;
mod program;
mod release;
mod repeat;
mod server_wait;
mod supervise;
mod validate;

pub(crate) use repeat::lead;
pub(crate) use validate::check_nesting;

use crate::args::{OnceArgs, RunArgs};
use crate::exit;
use crate::report::{Event, Reporter};
use crate::signals::Signals;
use attempt::RunAttempt;
use kept_mutex::KeptMutex;
use periods::OnceSchedule;
use server_wait::ServerWait;
use std::rc::Rc;
use std::time::Duration;

/// The result of one attempt. `lead` and `once --repeat` use it to decide whether to continue.
enum RunOutcome {
    /// Exit with this code, without another attempt.
    Exit(u8),
    /// The command ended by itself, with this exit code.
    Ran(u8),
    /// This period's run was already started. The duration is the time until the next is due.
    HadTurn(Duration),
    /// The lock was lost, so the command was terminated.
    Lost,
    /// The server is unreachable. This is the exit code if no other attempt follows.
    Unavailable(u8),
}

impl RunOutcome {
    fn code(&self) -> u8 {
        match self {
            Self::Exit(code) | Self::Ran(code) | Self::Unavailable(code) => *code,
            Self::HadTurn(_) => 0,
            Self::Lost => exit::LOST,
        }
    }
}

pub(crate) fn run(args: &RunArgs) -> u8 {
    run_once(args, None, None, None).code()
}

pub(crate) fn once(args: &OnceArgs) -> u8 {
    match args
        .check()
        .and_then(|()| validate::require_lock(&args.run, "once", "run the job"))
        .and_then(|()| args.schedule())
        .map(|schedule| OnceSchedule::new(args, schedule))
    {
        Ok(periods) if args.repeat => {
            repeat::repeat(&args.run, &periods).unwrap_or_else(|failure| failure.report())
        }
        Ok(periods) => run_once(&args.run, Some(&periods), None, None).code(),
        Err(failure) => failure.report(),
    }
}

/// Makes one attempt and reports its outcome. `signals` is set if the caller already catches them,
/// and `kept` if it makes further attempts.
fn run_once(
    args: &RunArgs,
    periods: Option<&OnceSchedule<'_>>,
    signals: Option<&Rc<Signals>>,
    kept: Option<&KeptMutex>,
) -> RunOutcome {
    let report = match Reporter::for_run(args) {
        Ok(report) => report,
        Err(failure) => return RunOutcome::Exit(failure.report()),
    };
    let server_wait = ServerWait::of(args, periods);
    let attempt = RunAttempt { args, periods, server_wait, caught: signals, kept, report: &report };
    let end = attempt.run().unwrap_or_else(|failure| {
        report.emit(&Event::Failed { message: &failure.message });
        match failure.code {
            code if failure.is_outage => RunOutcome::Unavailable(code),
            // With `--also`, one key can be lost during the wait for the next.
            exit::LOST => RunOutcome::Lost,
            code => RunOutcome::Exit(code),
        }
    });
    report.emit(&Event::Done { exit_code: end.code() });
    report.finish();
    end
}
