//! Waiting for the lock: until it is ours, or busy for too long, or a signal ends the wait.

use super::interrupt::interrupting_signal;
use super::periods::Periods;
use super::validate::check_nesting;
use crate::args::RunArgs;
use crate::exit::Failure;
use crate::report::wait_status::{self, held_by};
use crate::report::{Event, Report};
use crate::signals::Signals;
use crate::{identity, text};
use redismutex::blocking::{Guard, RedisMutex, Turn, interruptible};
use redismutex::{Error, LastRun, Once, Schedule};
use std::cell::Cell;
use std::os::unix::ffi::OsStrExt;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

/// A wait shorter than this is not worth a word.
pub(super) const MESSAGE_AFTER: Duration = Duration::from_secs(1);

/// What came of the wait.
#[allow(clippy::large_enum_variant, reason = "there is one in the whole run")]
pub(crate) enum AcquireOutcome {
    Held(Lock),
    /// The run that is due had its turn. The next one is due then, by the server's clock.
    HadTurn {
        next: SystemTime,
    },
    Busy,
    Interrupted(i32),
}

/// The lock under which the command runs.
pub(crate) enum Lock {
    Plain(Guard),
    /// For the run of a period.
    Turn(Turn),
}

impl Lock {
    pub(crate) fn guard(&self) -> &Guard {
        match self {
            Self::Plain(guard) => guard,
            Self::Turn(turn) => turn.guard(),
        }
    }

    /// Since when the run of a period is due.
    pub(crate) fn due(&self) -> Option<SystemTime> {
        match self {
            Self::Plain(_) => None,
            Self::Turn(turn) => Some(turn.due()),
        }
    }

    /// Gives it back unused. The run of a period is another host's then.
    pub(crate) fn decline(self) {
        // What is not given back is free when the lease ends.
        let _ = match self {
            Self::Plain(guard) => guard.release(),
            Self::Turn(turn) => turn.decline(),
        };
    }

    pub(crate) fn into_guard(self) -> Guard {
        match self {
            Self::Plain(guard) => guard,
            Self::Turn(turn) => turn.into_guard(),
        }
    }
}

/// The lock; or the run that had the turn, and when the next one is due.
type LockOrRun = Result<Lock, (LastRun, SystemTime)>;

fn ask(mutex: &RedisMutex, key: &[u8], schedule: Option<&Schedule>) -> Result<LockOrRun, Error> {
    let Some(schedule) = schedule else {
        return mutex.acquire(key).map(|guard| Ok(Lock::Plain(guard)));
    };
    Ok(match mutex.once(key, schedule.clone())? {
        Once::Run(turn) => Ok(Lock::Turn(turn)),
        Once::Done { last, next, .. } => Err((last, next)),
    })
}

/// `periods`: only for the run that is due, and only if it had no turn.
pub(crate) fn acquire(
    args: &RunArgs,
    periods: Option<&Periods<'_>>,
    mutex: &RedisMutex,
    signals: &Rc<Signals>,
    report: &Report,
) -> Result<AcquireOutcome, Failure> {
    if !args.busy.timeout().is_zero() {
        check_nesting(&args.key, mutex)?;
    }
    let (key, token) = (args.key.as_bytes(), identity::token());
    let started = Instant::now();
    let interrupted = Rc::new(Cell::new(None));
    let look = {
        let (signals, interrupted) = (signals.clone(), interrupted.clone());
        let mut line =
            (!args.quiet).then(|| wait_status::starter(mutex, key, token.clone(), report));
        move || {
            interrupted.set(interrupting_signal(&signals));
            if let Some(start) = line.take_if(|_| started.elapsed() >= MESSAGE_AFTER) {
                start();
            }
            interrupted.get().is_some()
        }
    };
    let own = match token {
        Some(token) => mutex.clone().with_value(token),
        None => mutex.clone(),
    };
    let schedule = periods.map(Periods::schedule).transpose()?;
    let outcome = interruptible(look, || ask(&own, key, schedule.as_ref()));
    report.end_waiting();
    match (outcome, interrupted.get()) {
        (Ok(Err((last, next))), _) => {
            // `--repeat` asks again after its own run, and may ask twice in a period.
            let is_known = record(args, periods, last.due, report);
            let (key, last) = (&*args.key, &last);
            report.emit(&match last.is_missed() {
                true => Event::Missed { key, due: last.due, next, quiet: is_known },
                false => {
                    let quiet = is_known || args.quiet || args.quiet_busy;
                    Event::HadTurn { key, last, next, quiet }
                }
            });
            Ok(AcquireOutcome::HadTurn { next })
        }
        (Ok(Ok(lock)), None) => {
            if let Some(due) = lock.due() {
                record(args, periods, due, report);
            }
            report.emit(&Event::Acquired { guard: lock.guard(), waited: started.elapsed() });
            Ok(AcquireOutcome::Held(lock))
        }
        // Both at once: what was asked for last is to end.
        (Ok(Ok(lock)), Some(number)) => {
            lock.decline();
            report.emit(&Event::Interrupted { number });
            Ok(AcquireOutcome::Interrupted(number))
        }
        (Err(Error::BlockTimeExceeded { .. }), _) => {
            busy(args, mutex, report);
            Ok(AcquireOutcome::Busy)
        }
        (Err(Error::Interrupted), Some(number)) => {
            report.emit(&Event::Interrupted { number });
            Ok(AcquireOutcome::Interrupted(number))
        }
        (Err(error), _) => Err(error.into()),
    }
}

/// Records the run that is due, and reports periods that went by since the one before. Returns
/// whether it was recorded already.
fn record(args: &RunArgs, periods: Option<&Periods<'_>>, due: SystemTime, report: &Report) -> bool {
    let Some(periods) = periods else { return false };
    let before = periods.record(due);
    if let Some(first) = before.and_then(|it| periods.after(it)).filter(|first| *first < due) {
        let message = format!(
            "{}: this host left out the runs due from {} until before {}: it was busy or waiting",
            text::clean_key(args.key.as_bytes()),
            text::time(first),
            text::time(due)
        );
        report.emit(&Event::Warning { message: &message });
    }
    before == Some(due)
}

fn busy(args: &RunArgs, mutex: &RedisMutex, report: &Report) {
    let quiet = args.quiet || args.quiet_busy;
    let asked = !quiet || args.json || args.status_fd.is_some();
    // Who has it is worth a look, not a failure.
    let seen = asked.then(|| mutex.inspect(args.key.as_bytes()).ok()).flatten();
    let holder = seen.as_ref().and_then(held_by);
    report.emit(&Event::Busy { key: &args.key, holder, quiet });
}
