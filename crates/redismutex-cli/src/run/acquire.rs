//! Waits until the lock is acquired, the timeout passes, or a signal arrives.

use super::cause::cause_of;
use super::fault_watch::FaultWatch;
use super::held::HeldLock;
use super::interrupt::interrupting_signal;
use super::pause::WaitBudget;
use super::periods::OnceSchedule;
use super::server_wait::ServerWait;
use super::validate::check_nesting;
use crate::args::RunArgs;
use crate::exit::Failure;
use crate::report::holders::{held_by, obstacle};
use crate::report::last_run::Retry;
use crate::report::{Event, Reporter, take_logged_setback, wait_status};
use crate::server::is_pause_skipped;
use crate::server::refused_login::outage_cause;
use crate::signals::Signals;
use crate::{identity, text};
use redismutex::blocking::{RedisMutex, interruptible};
use redismutex::unstable::allows_running;
use redismutex::{Error, LastRun, Once, Schedule};
use redismutex_core::quorum::InspectGoal;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

/// The check for a pause looks at every key, so it is not repeated for each key that is acquired.
const PAUSE_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The check for faults reads all keys, so it must not run at each request of `--also`.
const FAULT_CHECK_INTERVAL: Duration = Duration::from_millis(250);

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
/// `began` is when the wait began, before connecting. `server_wait` is `None` for a standby,
/// which retries by itself.
pub(super) fn acquire(
    args: &RunArgs,
    periods: Option<&OnceSchedule<'_>>,
    mutex: &RedisMutex,
    signals: &Rc<Signals>,
    report: &Reporter,
    began: Instant,
    server_wait: Option<ServerWait>,
) -> Result<AcquireOutcome, Failure> {
    let is_standby = server_wait.is_none();
    if !args.busy.timeout().is_zero() {
        args.keys().try_for_each(|key| check_nesting(key, mutex))?;
    }
    let wait = Wait::new(args, mutex, began, server_wait);
    let watch = FaultWatch::new(args, periods, began);
    let login = watch.login.clone();
    let on_tick = wait.on_tick(watch, signals, report, is_standby);
    let schedule = periods.map(OnceSchedule::schedule).transpose()?;
    let outcome = wait.request_through_pauses(schedule.as_ref(), &on_tick);
    // The error of a pause has the same text as its warning.
    let fails_in_pause = outcome.as_ref().is_err_and(|error| error.retry_after().is_some());
    warn_of_pauses(args.quiet || fails_in_pause, report);
    report.end_waiting();
    if outcome.is_ok() {
        report.end_outage();
    }
    match (outcome, wait.interrupted.get()) {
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
                report.emit(&Event::Acquired { guard, waited: wait.started.elapsed(), quiet });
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
            Err(wait.failure.take().unwrap_or_else(|| Error::Interrupted.into()))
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

/// Called regularly during the wait. Returns whether the wait is to end.
type OnTick = Rc<dyn Fn() -> bool>;

/// One wait for the lock, which may take several requests.
struct Wait<'a> {
    args: &'a RunArgs,
    mutex: &'a RedisMutex,
    /// The owner token of the first request.
    token: Option<String>,
    started: Instant,
    /// When the attempt began to connect.
    connecting_since: Instant,
    /// `None` for a standby, which retries by itself.
    server_wait: Option<ServerWait>,
    /// The signal that has ended the wait.
    interrupted: Rc<Cell<Option<i32>>>,
    /// The failure with which the [`FaultWatch`] has ended the wait.
    failure: Rc<RefCell<Option<Failure>>>,
    budget: Rc<WaitBudget>,
}

impl<'a> Wait<'a> {
    fn new(
        args: &'a RunArgs,
        mutex: &'a RedisMutex,
        began: Instant,
        server_wait: Option<ServerWait>,
    ) -> Self {
        Self {
            args,
            mutex,
            token: identity::token(),
            started: Instant::now(),
            connecting_since: began,
            server_wait,
            interrupted: Rc::default(),
            failure: Rc::default(),
            budget: Rc::new(WaitBudget::new(&args.busy, began)),
        }
    }

    /// The callback that notices signals, pauses and faults, and starts the status line.
    fn on_tick(
        &self,
        watch: FaultWatch,
        signals: &Rc<Signals>,
        report: &Reporter,
        is_standby: bool,
    ) -> OnTick {
        let Self { args, mutex, started, .. } = *self;
        let keys: BTreeSet<_> = args.keys().map(|key| key.as_bytes().to_vec()).collect();
        let interrupted = self.interrupted.clone();
        let failure = self.failure.clone();
        let watch = RefCell::new(watch);
        let budget = self.budget.clone();
        let signals = signals.clone();
        let token = self.token.clone();
        let mutex = mutex.clone();
        let report = report.clone();
        let quiet = args.quiet;
        let line = (!quiet).then(|| {
            let skips_pause = is_pause_skipped(&args.server);
            wait_status::updater(&mutex, keys.clone(), token, &report, is_standby, skips_pause)
        });
        let line = RefCell::new(line);
        let pause_check_interval =
            if args.busy.wait_out_pause { PAUSE_CHECK_INTERVAL } else { FAULT_CHECK_INTERVAL };
        let next_pause_check = Cell::new(started);
        let next_fault_check = Cell::new(started);
        Rc::new(move || {
            interrupted.set(interrupting_signal(&signals));
            let faults = || Vec::from_iter(keys.iter().filter_map(|key| mutex.wait_trouble(key)));
            if next_pause_check.get() <= Instant::now() {
                budget.observe(&faults());
                next_pause_check.set(Instant::now() + pause_check_interval);
            }
            warn_of_pauses(quiet, &report);
            if let Some(start) =
                line.borrow_mut().take_if(|_| started.elapsed() >= wait_status::MESSAGE_AFTER)
            {
                start();
            }
            if failure.borrow().is_none() && next_fault_check.get() <= Instant::now() {
                failure.replace(watch.borrow_mut().check(&faults(), &report));
                next_fault_check.set(Instant::now() + FAULT_CHECK_INTERVAL);
            }
            interrupted.get().is_some() || failure.borrow().is_some()
        })
    }

    /// Requests the lock. With `--wait-out-pause`, a request that a pause has ended is repeated.
    /// So is any request that the key's server cannot answer within `--wait-for-server`.
    fn request_through_pauses(
        &self,
        schedule: Option<&Schedule>,
        on_tick: &OnTick,
    ) -> Result<LockOrLastRun, Error> {
        let Self { args, mutex, .. } = *self;
        let attempt = |mutex: RedisMutex, token: Option<String>| {
            let own = match token {
                Some(token) => mutex.with_waiting_value(token),
                None => mutex,
            };
            let on_tick = on_tick.clone();
            interruptible(move || on_tick(), || request(&own, args, schedule))
        };
        let mut outcome = attempt(mutex.clone(), self.token.clone());
        while let Err(error) = &outcome {
            let retry = if self.waits_for_server(error) {
                // Even if `--wait` is over, the server has yet to say whether the lock is free.
                self.budget.retry_later(on_tick.as_ref()).map(|left| left.or(Some(Duration::ZERO)))
            } else if args.busy.wait_out_pause {
                self.budget.retry(error, on_tick.as_ref())
            } else {
                break;
            };
            outcome = match retry {
                // A new owner token: the last try may still be cleaning up under the old one.
                Ok(Some(left)) => attempt(mutex.clone().with_block_time(left), identity::token()),
                Ok(None) => break,
                Err(interrupted) => Err(interrupted),
            };
        }
        outcome
    }

    /// Whether `error` is part of the wait for the server. A connection alone does not end that
    /// wait, because the server may still load its data, or the key may be at another shard.
    fn waits_for_server(&self, error: &Error) -> bool {
        let Error::Unavailable { cause, .. } = error else { return false };
        // A request that may have taken the lock could make the next one find it busy.
        if cause.fault().may_have_run() || error.retry_after().is_some() || self.args.is_optional()
        {
            return false;
        }
        let is_unready = cause.fault().is_unready() || cause.fault().is_auth_failure();
        let since = self.connecting_since + self.budget.young_wait();
        let has_time = |wait: ServerWait| wait.outlasts_connecting() && wait.may_retry(since);
        is_unready && self.server_wait.is_some_and(has_time)
    }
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
