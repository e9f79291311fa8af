//! Waits until the lock is acquired, the timeout passes, or a signal arrives.

use super::cause::cause_of;
use super::fault_watch::FaultWatch;
use super::held::HeldLock;
use super::interrupt::interrupting_signal;
use super::periods::OnceSchedule;
use super::validate::check_nesting;
use crate::args::RunArgs;
use crate::exit::Failure;
use crate::report::holders::{held_by, obstacle};
use crate::report::last_run::Retry;
use crate::report::wait_status::{self, MESSAGE_AFTER};
use crate::report::{Event, Reporter, take_logged_setback};
use crate::server::is_pause_skipped;
use crate::server::refused_login::outage_cause;
use crate::signals::Signals;
use crate::{identity, text};
use redismutex::blocking::{RedisMutex, interruptible};
use redismutex::unstable::allows_running;
use redismutex::{Error, LastRun, Once, Schedule};
use redismutex_core::quorum::InspectGoal;
use std::cell::{Cell, RefCell};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

#[allow(clippy::large_enum_variant, reason = "there is one in the whole run")]
pub(crate) enum AcquireOutcome {
    Held(HeldLock),
    /// A host has already started this period's run. The next is due after `left`.
    HadTurn {
        left: Duration,
        last: LastRun,
    },
    Busy,
    /// The server is unavailable, and the command is to run all the same.
    Skipped,
    Interrupted(i32),
}

/// The lock, or else this period's earlier run, when the next run is due, and the server's time.
type LockOrLastRun = Result<HeldLock, (LastRun, SystemTime, SystemTime)>;

fn request(
    mutex: &RedisMutex,
    args: &RunArgs,
    schedule: Option<&Schedule>,
) -> Result<LockOrLastRun, Error> {
    if !args.also.is_empty() {
        let keys = args.keys().map(|key| key.as_bytes());
        return mutex.acquire_all(keys).map(|guard| Ok(HeldLock::Several(guard)));
    }
    let key = args.key.as_bytes();
    let Some(schedule) = schedule else {
        return mutex.acquire(key).map(|guard| Ok(HeldLock::Single(guard)));
    };
    let schedule = match args.busy.wait {
        Some(_) => schedule.clone(),
        // The default wait has no limit, and is meant for another host's run.
        None => schedule.clone().without_wait_for_load(),
    };
    Ok(match mutex.once(key, schedule)? {
        Once::Run(turn) => Ok(HeldLock::Turn(turn)),
        Once::Done { last, next, server_time, .. } => Err((last, next, server_time)),
    })
}

/// Waits for the lock. For `once` (`periods` is set), it is granted only if a run is still due.
/// `began` is when the wait began, before connecting.
pub(super) fn acquire(
    args: &RunArgs,
    periods: Option<&OnceSchedule<'_>>,
    mutex: &RedisMutex,
    signals: &Rc<Signals>,
    report: &Reporter,
    began: Instant,
    is_standby: bool,
) -> Result<AcquireOutcome, Failure> {
    if !args.busy.timeout().is_zero() {
        args.keys().try_for_each(|key| check_nesting(key, mutex))?;
    }
    let token = identity::token();
    let started = Instant::now();
    let mut watch = FaultWatch::new(args, periods, began);
    let login = watch.login.clone();
    let mut status_line = (!args.quiet).then(|| {
        let keys = args.keys().map(|key| key.as_bytes().to_vec()).collect();
        let skips_pause = is_pause_skipped(&args.server);
        wait_status::updater(mutex, keys, token.clone(), report, is_standby, skips_pause)
    });
    let stop = Rc::<Stop>::default();
    let should_stop = {
        let (stop, signals, report) = (stop.clone(), signals.clone(), report.clone());
        let quiet = args.quiet;
        move || {
            stop.signal.set(interrupting_signal(&signals));
            warn_of_pauses(quiet, &report);
            if let Some(start) = status_line.take_if(|_| started.elapsed() >= MESSAGE_AFTER) {
                start();
            }
            let mut failure = stop.failure.borrow_mut();
            *failure = failure.take().or_else(|| watch.check(&report));
            stop.signal.get().is_some() || failure.is_some()
        }
    };
    let schedule = periods.map(OnceSchedule::schedule).transpose()?;
    let waiter = token.into_iter().fold(mutex.clone(), RedisMutex::with_waiting_value);
    let outcome = interruptible(should_stop, || request(&waiter, args, schedule.as_ref()));
    // The error of a pause has the same text as its warning.
    let fails_in_pause = outcome.as_ref().is_err_and(|error| error.retry_after().is_some());
    warn_of_pauses(args.quiet || fails_in_pause, report);
    report.end_waiting();
    if outcome.is_ok() {
        report.end_outage();
    }
    match (outcome, stop.signal.get()) {
        (Ok(Err((last, next, server_time))), _) => {
            report_last_run(args, periods, &last, next, server_time, report);
            Ok(AcquireOutcome::HadTurn {
                left: next.duration_since(server_time).unwrap_or_default(),
                last,
            })
        }
        (Ok(Ok(lock)), None) => {
            if let (HeldLock::Turn(turn), Some(schedule)) = (&lock, periods) {
                record(args, periods, turn.due(), report);
                schedule.machine.borrow_mut().run_began(turn.period_end());
            }
            let quiet = !take_logged_setback() || args.quiet;
            for guard in lock.guards() {
                report.emit(&Event::Acquired { guard, waited: started.elapsed(), quiet });
            }
            Ok(AcquireOutcome::Held(lock))
        }
        // If the lock was granted just as a signal arrived, the signal wins.
        (Ok(Ok(lock)), Some(number)) => {
            lock.decline();
            Ok(AcquireOutcome::Interrupted(number))
        }
        (Err(ref error @ Error::BlockTimeExceeded { ref key, waiting, .. }), _) => {
            let is_try = args.busy.timeout().is_zero();
            let cause = if is_try { None } else { timeout_cause(error, waiting) };
            busy(args, OsStr::from_bytes(key.as_bytes()), cause, mutex, report);
            Ok(AcquireOutcome::Busy)
        }
        (Err(Error::Interrupted), Some(number)) => Ok(AcquireOutcome::Interrupted(number)),
        (Err(Error::Interrupted), None) => {
            Err(stop.failure.take().unwrap_or_else(|| Error::Interrupted.into()))
        }
        (Err(error), None) if args.is_optional() && allows_running(&error) => {
            report.emit(&Event::RunsWithoutLock { message: &cause_of(&error, args) });
            Ok(AcquireOutcome::Skipped)
        }
        (Err(error), Some(number)) if args.is_optional() && allows_running(&error) => {
            Ok(AcquireOutcome::Interrupted(number))
        }
        (Err(error), _) => {
            let is_unavailable = outage_cause(&error).is_some();
            let failure = Failure { message: cause_of(&error, args), ..error.into() };
            Err(if is_unavailable { login.judge_outage(failure) } else { failure })
        }
    }
}

/// Why this process has ended its wait for the lock.
#[derive(Default)]
struct Stop {
    signal: Cell<Option<i32>>,
    /// From the [`FaultWatch`].
    failure: RefCell<Option<Failure>>,
}

/// Reports that this period's run has already started, or was missed.
fn report_last_run(
    args: &RunArgs,
    periods: Option<&OnceSchedule<'_>>,
    last: &LastRun,
    next: SystemTime,
    server_time: SystemTime,
    report: &Reporter,
) {
    // `once --repeat` may ask several times in one period, but reports each run only once.
    let is_known = record(args, periods, last.due, report);
    let key = &*args.key;
    report.emit(&match last.is_missed() {
        true => Event::Missed { key, due: last.due, next, quiet: is_known },
        false => {
            let quiet = is_known || args.quiet || args.quiet_busy;
            let retry = periods.map_or(Retry::UsedUp, |it| it.retry_of(last, next, server_time));
            Event::HadTurn { key, last, retry, next, quiet }
        }
    });
}

/// Why a wait timed out, and how many others still wait.
fn timeout_cause(error: &Error, waiting: Option<u64>) -> Option<String> {
    let cause = error.describe_wait("that holder")?;
    Some(match waiting {
        Some(others @ 1..) => format!("{cause}; {others} more waiting"),
        _ => cause,
    })
}

/// Prints the library's warning for each failover pause that is new.
fn warn_of_pauses(quiet: bool, report: &Reporter) {
    let warnings = redismutex::unstable::take_pause_warnings();
    if quiet {
        return;
    }
    for message in &warnings {
        report.emit(&Event::Warning { message });
    }
}

/// Remembers `due` as the latest run, and warns if periods were skipped since the previous one.
/// Returns whether `due` was the latest run already.
fn record(
    args: &RunArgs,
    periods: Option<&OnceSchedule<'_>>,
    due: SystemTime,
    report: &Reporter,
) -> bool {
    let Some(periods) = periods else { return false };
    let before = periods.record(due);
    if let Some(first) = before.and_then(|it| periods.after(it)).filter(|first| *first < due) {
        let message = format!(
            "this host skipped the runs of {} due from {}, and resumes with {}: a run was still \
             going, locks were unavailable, or this process was stalled",
            text::quoted(args.key.as_bytes()),
            text::time(first),
            text::time(due)
        );
        report.emit(&Event::Warning { message: &message });
    }
    before == Some(due)
}

fn busy(args: &RunArgs, key: &OsStr, cause: Option<String>, mutex: &RedisMutex, report: &Reporter) {
    let quiet = args.quiet || args.quiet_busy;
    let asked = !quiet || args.json || args.status_fd.is_some();
    // The holder's name is optional, so errors are ignored.
    let inspection =
        asked.then(|| mutex.inspect_for(key.as_bytes(), InspectGoal::Holder).ok()).flatten();
    let holder = inspection.as_ref().and_then(held_by);
    let lease = inspection.as_ref().and_then(|it| it.holder.as_ref()).map(|it| it.remaining);
    let cause = if lease == Some(None) { Some("has no expiry".to_owned()) } else { cause };
    let has_shares = inspection.as_ref().is_some_and(|it| it.shares.is_some());
    let lease_left = if has_shares { None } else { lease.flatten() };
    let has_min_hold = args.min_hold.is_some_and(|it| !it.is_zero());
    let wanted = args.share.share().ok().flatten();
    let obstacle = wanted.zip(inspection).and_then(|(wanted, it)| obstacle(wanted, &it));
    report.emit(&Event::Busy { key, holder, obstacle, cause, lease_left, has_min_hold, quiet });
}
