//! `redismutex run`: acquire, run, release.
//!
//! Knows the order of things and what each end means for the exit code. Must not know how a process
//! is started, watched or signalled.

pub(crate) mod acquire;
mod give_back;
pub(crate) mod guardian;
mod hooks;
pub(crate) mod lead;
mod line;
pub(crate) mod loss;
mod output;
mod periods;
pub(crate) mod program;
mod repeat;
mod supervise;

use crate::args::{OnLost, OnceArgs, RunArgs};
use crate::exit::{self, Failure};
use crate::report::wait_line::Line;
use crate::report::{Event, Report};
use crate::signals::{Signals, leave_uncommon};
use crate::{identity, server, text};
use acquire::{Acquired, Lock, acquire};
use give_back::{Given, give_back, note_end};
use guardian::{Guardian, Orders};
use hooks::Hooks;
use line::ending;
use loss::Loss;
use periods::Periods;
use program::Program;
use redismutex::Error;
use redismutex::blocking::{Builder, RedisMutex};
use std::os::unix::ffi::OsStrExt as _;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};
use supervise::Ended;

/// How long a server may take to be restarted, where the user sets no limit to the wait.
const SERVER_RESTART_TIMEOUT: Duration = Duration::from_secs(5);
/// A server that cannot be reached is tried again after this time.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// Linux allows 128 KiB for a variable, with its name and the final NUL.
const LONGEST_KEY: usize = 128 * 1024 - "REDISMUTEX_KEY=\0".len();

/// How a run ended, for callers that may begin another.
enum End {
    /// Without a command, with this exit code.
    Over(u8),
    /// The command ended by itself, with this exit code.
    Ran(u8),
    /// The run of this period had its turn. The next one is due after this time.
    HadTurn(Duration),
    /// A run of `--repeat --retry` failed with this exit code. It is tried again after this time.
    Retry(u8, Duration),
    /// The lock was lost, and the command ended for it.
    Lost,
    /// There is no server to be asked.
    Unavailable,
}

impl End {
    fn code(&self) -> u8 {
        match self {
            Self::Over(code) | Self::Ran(code) | Self::Retry(code, _) => *code,
            Self::HadTurn(_) => 0,
            Self::Lost => exit::LOST,
            Self::Unavailable => exit::UNAVAILABLE,
        }
    }
}

/// Does it all, and says how it ended in whichever way was asked for.
pub(crate) fn run(args: &RunArgs) -> u8 {
    run_once(args, None, None).code()
}

/// `redismutex once`: the same for the run that is due, unless it had its turn.
pub(crate) fn once(args: &OnceArgs) -> u8 {
    match args.schedule().map(|schedule| Periods::new(args, schedule)) {
        Ok(periods) if args.repeat => {
            repeat::repeat(&args.run, &periods).unwrap_or_else(|failure| failure.report())
        }
        Ok(periods) => run_once(&args.run, Some(&periods), None).code(),
        Err(failure) => failure.report(),
    }
}

/// `signals`: where they are caught already.
fn run_once(args: &RunArgs, periods: Option<&Periods<'_>>, signals: Option<&Rc<Signals>>) -> End {
    let report = match Report::open(args.json, args.status_fd, args.verbose) {
        Ok(report) => report,
        Err(failure) => return End::Over(failure.report()),
    };
    let end = attempt(args, periods, signals, &report).unwrap_or_else(|failure| {
        report.say(&Event::Failed { message: &failure.message });
        if failure.code == exit::UNAVAILABLE { End::Unavailable } else { End::Over(failure.code) }
    });
    report.say(&Event::Done { exit_code: end.code() });
    report.finish();
    end
}

fn attempt(
    args: &RunArgs,
    periods: Option<&Periods<'_>>,
    caught: Option<&Rc<Signals>>,
    report: &Report,
) -> Result<End, Failure> {
    check(args)?;
    // Before the lock is asked for: a command that does not exist is no reason to keep others
    // waiting.
    let program = match Program::find(args) {
        Ok(program) => program,
        Err(failure) => return Hooks::not_found(args, failure, caught).map(End::Over),
    };
    let builder = builder(args, &program)?;
    let orders = Orders { on_lost: args.on_lost, kill_after: args.kill_after };
    // `lead` has pauses of its own.
    let is_patient = caught.is_none() && !args.nonblock;
    let patience =
        if is_patient { args.wait.unwrap_or(SERVER_RESTART_TIMEOUT) } else { Duration::ZERO };
    let (hooks, output) = Hooks::new(args)?;
    // Both take about as long.
    let (guardian, mutex) = std::thread::scope(|scope| {
        let connecting = std::thread::Builder::new().spawn_scoped(scope, || {
            leave_uncommon();
            connect(args, &builder, patience, report)
        });
        let guardian = Guardian::start(&program, orders, output);
        (guardian, connecting.map(|thread| thread.join()))
    });
    let guardian = guardian?;
    let mutex = mutex?.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    check_min_hold(args, &mutex)?;
    // Until here a signal ends us as it ends any program: there is nothing yet to be put away.
    let signals = match caught {
        Some(signals) => signals,
        None => &Rc::new(Signals::catch_all()?),
    };
    leave_uncommon();
    let lock = match acquire(args, periods, &mutex, signals, report)? {
        Acquired::Held(lock) => lock,
        Acquired::HadTurn { next } => return Ok(End::HadTurn(until(next, args, &mutex))),
        Acquired::Busy if args.quiet_busy => return Ok(End::Over(0)),
        Acquired::Busy => return Ok(End::Over(args.conflict_exit_code)),
        Acquired::Interrupted(signal) => return Ok(End::Over(exit::of_signal(signal))),
    };
    if let Some(signal) = ending(signals) {
        lock.decline();
        report.say(&Event::Interrupted { number: signal });
        return Ok(End::Over(exit::of_signal(signal)));
    }
    let loss = Loss::new(args, &mutex);
    let ended = supervise::run(&program, &guardian, &lock, signals, &loss, &hooks, report);
    let Ended { status, lost } = match ended {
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
        return Ok(End::Lost);
    };
    report.say(&Event::Exited { status });
    if let (Lock::Turn(turn), false) = (&lock, lost) {
        note_end(turn, exit::of_status(status), signals, report);
    }
    let due = lock.due();
    let rest = args.min_hold.unwrap_or_default().saturating_sub(loss.held_for());
    let given = match lost {
        true => Given::Lost,
        false => give_back(lock.into_guard(), rest, signals, &loss, report),
    };
    if caught.is_none() && matches!(given, Given::Back | Given::Interrupted) {
        // The process is about to end. Dropping the last handle would wait for its threads and
        // contact the server once more.
        std::mem::forget(mutex.clone());
    }
    let lost = given == Given::Lost;
    let is_ours = !lost || args.on_lost == OnLost::Warn;
    let end = if is_ours { End::Ran(exit::of_status(status)) } else { End::Lost };
    // `--repeat` goes on, so its own exit code will not tell.
    let repeated = periods.filter(|periods| periods.args.repeat && end.code() != 0);
    if repeated.is_some() && !signals.asked_to_end() {
        report.say(&Event::RunFailed { key: &args.key, exit_code: end.code() });
    }
    if let Some(number) = hooks.at_end(end.code(), signals) {
        return Ok(End::Over(exit::of_signal(number)));
    }
    let retried = repeated.filter(|periods| periods.args.retry > 0 && !signals.asked_to_end());
    let delay = retried.and_then(|it| Some(it.retry_delay(until(it.after(due?)?, args, &mutex))));
    Ok(match delay {
        Some(delay) => End::Retry(end.code(), delay),
        None => end,
    })
}

/// Connects. The wait for the lock covers a server that is restarted just now.
fn connect(
    args: &RunArgs,
    builder: &Builder,
    patience: Duration,
    report: &Report,
) -> Result<RedisMutex, Error> {
    let began = Instant::now();
    loop {
        let error = match builder.clone().connect() {
            Err(error)
                if is_passing(args, &error) && began.elapsed() + RECONNECT_PAUSE < patience =>
            {
                error
            }
            Ok(mutex) => {
                let left = acquire::patience(args).saturating_sub(began.elapsed());
                return Ok(mutex.with_block_time(left));
            }
            Err(error) => return Err(error),
        };
        if !args.quiet && began.elapsed() >= acquire::MESSAGE_AFTER {
            let key = text::clean(&args.key.to_string_lossy());
            report.waiting(&Line::unknown(&key, &error));
        }
        std::thread::sleep(RECONNECT_PAUSE);
    }
}

/// How long it is until then, by the server's clock.
fn until(then: SystemTime, args: &RunArgs, mutex: &RedisMutex) -> Duration {
    let seen = mutex.inspect(args.key.as_bytes());
    let now = seen.map_or_else(|_| SystemTime::now(), |seen| seen.server_time);
    then.duration_since(now).unwrap_or_default()
}

/// Whether it may be over soon: a server that is restarted, or a password that was changed on the
/// server and not yet in its file. Without a limit for the wait, a wrong password is told at once.
fn is_passing(args: &RunArgs, error: &Error) -> bool {
    match error {
        Error::Unavailable { .. } => true,
        Error::Denied { .. } => args.wait.is_some() && args.server.password_file.is_some(),
        _ => false,
    }
}

/// Refuses contradicting options before the command runs.
fn check(args: &RunArgs) -> Result<(), Failure> {
    if args.key.len() > LONGEST_KEY {
        return Err(Failure::usage(format!(
            "the key has {} bytes, and REDISMUTEX_KEY holds {LONGEST_KEY}: use a shorter key",
            args.key.len()
        )));
    }
    match (args.min_hold, args.max_hold) {
        (Some(least), Some(most)) if least > most => Err(Failure::usage(format!(
            "--min-hold ({}) is longer than --max-hold ({}): the lock would be free before its time",
            text::span(least),
            text::span(most)
        ))),
        _ => Ok(()),
    }
}

/// `--min-hold` leaves a lease behind, and servers that can fail over limit the length of a lease.
fn check_min_hold(args: &RunArgs, mutex: &RedisMutex) -> Result<(), Failure> {
    match args.min_hold {
        Some(least) if mutex.check_expiry(least).is_err() => Err(Failure::usage(format!(
            "--min-hold ({}) is longer than longest_lease, the longest lease that these servers \
             wait for after a failover. Shorten it, or set longest_lease={} in the URL of every \
             client; for one run in each period, use `redismutex once`",
            text::span(least),
            least.as_secs_f64().ceil()
        ))),
        _ => Ok(()),
    }
}

/// The builder of the mutex. Starts the private server of --local.
fn builder(args: &RunArgs, program: &Program) -> Result<Builder, Failure> {
    let label = args.label.clone().unwrap_or_else(|| identity::label(&program.name));
    let builder = server::builder(&args.server, args.expiry)?
        .block_time(acquire::patience(args))
        .label(label);
    Ok(match args.max_hold {
        Some(max_hold) => builder.max_hold(max_hold),
        None => builder,
    })
}
