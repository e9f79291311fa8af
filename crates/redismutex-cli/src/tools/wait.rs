//! `redismutex wait KEY`: waits until the lock is free, without taking it or joining the queue.

use super::forgotten_holder::HolderMemory;
use super::poller::Poller;
use crate::args::WaitArgs;
use crate::exit::{self, Failure};
use crate::report::pause::{LockState, Pause, SHORTER_WAIT};
use crate::report::wait_status::WaitStatus;
use crate::report::{Event, Reporter};
use crate::run::check_nesting;
use crate::server::lasting_refusal::LastingRefusal;
use crate::server::refused_login::{RefusedLogin, outage_cause};
use crate::server::{builder, connect_with, default_expiry, deployment, shard, summaries};
use crate::signals::Signals;
use crate::text::{quoted, span};
use redismutex::Error;
use redismutex::blocking::RedisMutex;
use redismutex::unstable::pause::{Primary, is_long_young_wait};
use redismutex_core::DEFAULT_LONGEST_LEASE;
use redismutex_core::external::{self, Operation};
use redismutex_core::protocol::Key;
use std::os::unix::ffi::OsStrExt as _;
use std::time::{Duration, Instant};

/// How often the lock is inspected: fast enough to feel immediate, yet a negligible load.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The longest delay before a signal is noticed.
const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before the status line appears, and between its updates.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// The default of `run --expiry`. A server that has just started may have lost such a lease.
const USUAL_EXPIRY: Duration = Duration::from_secs(30);

type InspectResult = Result<LockState, Error>;

pub(crate) fn run(args: &WaitArgs) -> Result<u8, Failure> {
    let builder = builder(&args.server, default_expiry(&args.server, USUAL_EXPIRY))?;
    let mutex = connect_with(builder, &args.server).inspect(shard::warn)?;
    if args.wait != Some(Duration::ZERO) {
        check_nesting(&args.key, &mutex)?;
    }
    let report = Reporter::open(false, None, false)?;
    // Signals are caught so that the status line can be erased before the exit.
    let signals = Signals::catch()?;
    let key = args.key.as_bytes().to_vec();
    let longest_lease = deployment(&args.server)?.longest_lease.unwrap_or(DEFAULT_LONGEST_LEASE);
    let mut memory = HolderMemory::new(longest_lease);
    let reader = mutex.clone();
    let read = move || unless_stopped(memory.read(&reader, &key)?, &reader, &key);
    let poller = Poller::start(POLL_INTERVAL, read)?;
    let code = until_free(args, &mutex, &poller, &signals, &report);
    report.end_waiting();
    code
}

/// A lock that looks free at a stopped primary may have a holder at its successor.
fn unless_stopped(lock: LockState, mutex: &RedisMutex, key: &[u8]) -> InspectResult {
    let stop = || Primary::all(mutex, None).ok()?.first()?.stop().ok()?;
    let Some(fault) = lock.is_free().then(stop).flatten() else { return Ok(lock) };
    Err(external::Error::Fault { key: Key::new(key), fault, operation: Operation::Other }.into())
}

fn until_free(
    args: &WaitArgs,
    mutex: &RedisMutex,
    poller: &Poller<InspectResult>,
    signals: &Signals,
    report: &Reporter,
) -> Result<u8, Failure> {
    let name = quoted(args.key.as_bytes());
    let always_pauses = summaries(&args.server)?.iter().any(|url| url.deployment.always_pauses());
    let young_wait = |sample: &InspectResult| {
        pause_of(sample.as_ref().ok()?).filter(|pause| pause.is_young && !always_pauses)
    };
    let began = Instant::now();
    // The timeout begins anew after the wait at a server that has just started, unless that
    // wait counts, as it would for `run`.
    let mut counts_from = began;
    let mut counts_youth = false;
    // The brief wait after each start of the private server is no news.
    let mut has_explained = args.server.is_local();
    let mut last = None::<InspectResult>;
    let mut shown = None::<Instant>;
    let login = RefusedLogin::new(&args.server);
    let mut lasting = LastingRefusal::default();
    let mut has_warned = false;
    loop {
        if let Some(number) = signals.first_pending() {
            return Ok(exit::of_signal(number));
        }
        let young = last.as_ref().and_then(young_wait);
        counts_youth |= args.wait != Some(Duration::ZERO)
            && young.is_some_and(|it| is_long_young_wait(mutex, args.key.as_bytes(), it.left));
        let is_free_time = young.is_some() && !counts_youth;
        if is_free_time {
            counts_from = Instant::now();
        }
        let timeout = if is_free_time { None } else { args.wait };
        let left = timeout.map(|wait| wait.saturating_sub(counts_from.elapsed()));
        // Even a zero timeout waits for the first sample.
        if let Some(sample) = last.take_if(|_| left == Some(Duration::ZERO)) {
            if let Some(pause) = sample.as_ref().ok().and_then(pause_of) {
                let cause = pause.sentence();
                let message = format!("cannot tell whether lock {name} has a holder: {cause}");
                return Err(Failure::new(exit::UNAVAILABLE, message));
            }
            // Otherwise the log would end with a line that says "waiting".
            if shown.is_some() && sample.is_ok() {
                report.end_waiting();
                let waited = span(began.elapsed());
                let message = format!("gave up after {waited}: lock {name} is not free");
                report.emit(&Event::Failed { message: &message });
            }
            sample.map_err(|outage| login.judge_outage(outage.into()))?;
            return Ok(args.conflict_exit_code);
        }
        let sample = poller.next_within(
            left.unwrap_or(SIGNAL_POLL_INTERVAL)
                .clamp(Duration::from_millis(1), SIGNAL_POLL_INTERVAL),
        );
        if has_warned && matches!(sample, Some(Ok(_))) {
            has_warned = false;
            lasting = LastingRefusal::default();
            report.emit(&Event::Warning {
                message: &format!("the server is available again for lock {name}"),
            });
        }
        match sample {
            Some(Ok(lock)) if lock.is_free() => return Ok(0),
            // An unreachable server may be restarting, so the wait continues, as in `run`.
            Some(Err(error)) if !matches!(error, Error::Unavailable { .. }) => {
                return Err(error.into());
            }
            Some(sample) => {
                let fault = sample.as_ref().err().and_then(outage_cause).map(|it| it.fault());
                if args.quiet
                    && let Some(refusal) = lasting.update(fault)
                    && let Some(message) = &lasting.take_warning(&name, &refusal)
                {
                    report.emit(&Event::Warning { message });
                    has_warned = true;
                }
                if let Some(refusal) = login.ends_wait(fault)
                    && args.wait.is_none()
                {
                    return Err(Failure::new(exit::OTHER, refusal));
                }
                last = Some(sample);
            }
            None => {}
        }
        let is_due = shown.is_none_or(|when| when.elapsed() >= STATUS_INTERVAL);
        if let (Some(sample), true) =
            (&last, is_due && !args.quiet && began.elapsed() >= STATUS_INTERVAL)
        {
            let mut status = WaitStatus::of(&name, None, sample);
            if let Some(pause) = young_wait(sample) {
                if !std::mem::replace(&mut has_explained, true) {
                    let message = &format!("{}; hint: {SHORTER_WAIT}", pause.sentence());
                    report.emit(&Event::Warning { message });
                }
                status.is_explained = true;
            }
            report.waiting(&status);
            shown = Some(Instant::now());
        }
    }
}

/// The pause, if that alone keeps the lock from counting as free.
fn pause_of(lock: &LockState) -> Option<Pause> {
    if lock.inspection.holder.is_none() { lock.pause } else { None }
}
