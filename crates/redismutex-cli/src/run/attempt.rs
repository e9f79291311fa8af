//! One pass through the stages of a run: start up, acquire, supervise, release, end hook.

use super::RunOutcome;
use super::acquire::{AcquireOutcome, acquire};
use super::connect::{builder, connect};
use super::guardian::BootInstant;
use super::guardian::{Guardian, StopPolicy};
use super::held::HeldLock;
use super::hooks::Hooks;
use super::interrupt::interrupting_signal;
use super::kept_mutex::KeptMutex;
use super::loss::LossContext;
use super::periods::OnceSchedule;
use super::program::Program;
use super::release::{ReleaseOutcome, record_exit, release};
use super::server_wait::ServerWait;
use super::supervise::{self, CommandExit};
use super::validate::check_options;
use crate::args::{OnLost, RunArgs};
use crate::env::is_background_hold;
use crate::exit::{self, Failure};
use crate::report::{Event, Reporter, not_acquired, note_logged_outage};
use crate::server::password_command;
use crate::signals::{Signals, block_uncommon, survive_reloads};
use redismutex::blocking::RedisMutex;
use std::rc::Rc;
use std::time::Instant;

/// One attempt to take the lock and run the command. `lead` and `once --repeat` make many.
pub(super) struct RunAttempt<'a> {
    pub(super) args: &'a RunArgs,
    pub(super) periods: Option<&'a OnceSchedule<'a>>,
    pub(super) server_wait: ServerWait,
    /// The signal queue of `lead` or `once --repeat`, which outlives an attempt. Otherwise `None`.
    pub(super) caught: Option<&'a Rc<Signals>>,
    /// The mutex of `lead` or `once --repeat`, which outlives an attempt too.
    pub(super) kept: Option<&'a KeptMutex>,
    pub(super) report: &'a Reporter,
}

impl<'a> RunAttempt<'a> {
    pub(super) fn run(&self) -> Result<RunOutcome, Failure> {
        let Self { args, periods, caught, report, .. } = *self;
        if args.signal_command_only {
            survive_reloads()?;
        }
        check_options(args)?;
        // Find the program before taking the lock, so that a missing program delays no waiter.
        let program = match Program::find(args) {
            Ok(program) => program,
            Err(failure) => {
                return Hooks::not_found(args, report, failure, caught).map(RunOutcome::Exit);
            }
        };
        let began = Instant::now();
        let (hooks, guardian, mutex) = self.start_up(&program)?;
        // Up to here the other signals end the process at once, as there is nothing to clean up.
        let signals = match caught {
            Some(signals) => signals,
            None => &Rc::new(Signals::catch_all()?),
        };
        block_uncommon();
        let interrupted = |number| {
            report.emit(&Event::Interrupted { number });
            Ok(RunOutcome::Exit(exit::of_signal(number)))
        };
        let is_standby = caught.is_some();
        let outcome = acquire(args, periods, &mutex, signals, report, began, is_standby);
        let lock = match outcome.map_err(|failure| self.not_acquired(failure))? {
            AcquireOutcome::Held(lock) => lock,
            AcquireOutcome::Skipped => {
                hooks.set_without_lock();
                return self.run_without_lock(&program, &guardian, signals, &hooks);
            }
            AcquireOutcome::HadTurn { left, last } => {
                let inherited = periods.and_then(|it| it.args.inherited_exit_code(&last));
                return Ok(inherited.map_or(RunOutcome::HadTurn(left), RunOutcome::Exit));
            }
            AcquireOutcome::Busy if args.quiet_busy => return Ok(RunOutcome::Exit(0)),
            AcquireOutcome::Busy => return Ok(RunOutcome::Exit(args.busy.conflict_exit_code)),
            AcquireOutcome::Interrupted(signal) => return interrupted(signal),
        };
        if is_background_hold() {
            // `hold` stops relaying our messages once the holder has started.
            report.finish();
            password_command::discard_errors();
        }
        if let Some(signal) = interrupting_signal(signals) {
            lock.decline();
            return interrupted(signal);
        }
        let loss = LossContext::new(args, &mutex, lock.lease());
        let held = Some((&lock, &loss));
        let ended = supervise::run(args, &program, &guardian, held, signals, &hooks, report);
        let CommandExit { status, lost, left_orphans } = match ended {
            Ok(ended) => ended,
            Err(failure) => {
                match failure.code {
                    exit::NOT_EXECUTABLE | exit::NOT_FOUND => lock.decline(),
                    _ => drop(lock),
                }
                hooks.at_end(failure.code, signals);
                return Err(failure);
            }
        };
        let Some(status) = status else {
            lock.decline();
            return Ok(RunOutcome::Lost);
        };
        report.emit(&Event::Exited { status });
        let is_leader = caught.is_some() && periods.is_none();
        if is_leader && left_orphans {
            let message = &format!(
                "the command has exited, and the processes that it left keep running without {}; \
                 hint: start the service in the foreground",
                report.locks()
            );
            report.emit(&Event::Warning { message });
        }
        let code = exit::of_status(status);
        let lost = match lock {
            // The keys that were not lost must not stay locked while the end hook runs.
            HeldLock::Several(_) if lost => {
                lock.decline();
                true
            }
            _ => lost || self.release(lock, code, signals, &loss) == ReleaseOutcome::Lost,
        };
        let is_fatal_loss = lost && args.on_lost() != OnLost::Warn;
        let end = if is_fatal_loss { RunOutcome::Lost } else { RunOutcome::Ran(code) };
        Ok(self.finish(end, &hooks, signals))
    }

    fn run_without_lock(
        &self,
        program: &Program,
        guardian: &Guardian,
        signals: &Signals,
        hooks: &Hooks<'_>,
    ) -> Result<RunOutcome, Failure> {
        let ended = supervise::run(self.args, program, guardian, None, signals, hooks, self.report);
        let ended = ended.inspect_err(|failure| _ = hooks.at_end(failure.code, signals))?;
        let Some(status) = ended.status else { return Ok(RunOutcome::Lost) };
        self.report.emit(&Event::Exited { status });
        Ok(self.finish(RunOutcome::Ran(exit::of_status(status)), hooks, signals))
    }

    /// Starts the guardian and connects in parallel, as both take about equally long.
    fn start_up(&self, program: &Program) -> Result<(Hooks<'a>, Guardian, RedisMutex), Failure> {
        let Self { args, server_wait, caught, kept, report, .. } = *self;
        let builder = builder(args, &program.name)?;
        let restarts = caught.is_some();
        let policy = StopPolicy {
            on_lost: args.on_lost(),
            kill_after: args.kill_after(),
            restarts,
            command_only: args.signal_command_only,
        };
        let (hooks, output) =
            Hooks::new(args, report).map_err(|error| Failure::no_thread(&error))?;
        let (guardian, mutex) = std::thread::scope(|scope| {
            let connecting = std::thread::Builder::new().spawn_scoped(scope, || {
                block_uncommon();
                connect(args, server_wait, &builder, kept, report)
            });
            let guardian = Guardian::start(program, policy, output);
            (guardian, connecting.map(|thread| thread.join()))
        });
        let mutex = mutex.map_err(|error| Failure::no_thread(&error))?;
        let guardian = guardian?;
        let mutex = mutex.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        Ok((hooks, guardian, mutex.map_err(|failure| self.not_acquired(failure))?))
    }

    /// Puts the lock, and what becomes of the command, before the cause of a failed acquisition.
    fn not_acquired(&self, failure: Failure) -> Failure {
        if failure.code == exit::USAGE {
            return failure;
        }
        if failure.is_outage {
            note_logged_outage();
        }
        let locks = self.report.locks();
        let cause = &failure.message;
        let is_retried = self.caught.is_some() && (failure.is_outage || failure.code == exit::LOST);
        let message = match is_retried {
            true => format!(
                "could not acquire {locks}, so the command is not running here; retrying: {cause}"
            ),
            false => not_acquired(locks, cause),
        };
        Failure { message, ..failure }
    }

    /// Records the exit code of a scheduled run, then releases the lock or applies `--min-hold`.
    fn release(
        &self,
        lock: HeldLock,
        code: u8,
        signals: &Rc<Signals>,
        loss: &LossContext<'_>,
    ) -> ReleaseOutcome {
        // This is read first, because `record_exit` ends the lease's validity.
        let valid_for = lock.lease().valid_for();
        let lease_end = BootInstant::now().after(valid_for);
        if let HeldLock::Turn(turn) = &lock {
            record_exit(turn, code, self.args, signals, self.report);
        }
        let rest = self.args.min_hold.unwrap_or_default().saturating_sub(loss.held_for());
        release(lock, !valid_for.is_zero(), lease_end, rest, signals, loss, self.report)
    }

    /// Runs the end hook.
    fn finish(&self, end: RunOutcome, hooks: &Hooks<'_>, signals: &Signals) -> RunOutcome {
        let exit_code = end.code();
        // `once --repeat` does not exit after a failed run, so an event reports the failure.
        let has_failed = self.periods.is_some_and(|periods| periods.args.repeat && exit_code != 0);
        if has_failed && !signals.got_termination_signal() {
            self.report.emit(&Event::RunFailed { exit_code });
        }
        hooks
            .at_end(exit_code, signals)
            .map_or(end, |number| RunOutcome::Exit(exit::of_signal(number)))
    }
}
