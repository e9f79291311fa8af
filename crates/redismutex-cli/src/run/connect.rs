//! Connects to the server, and retries while the server restarts.

use super::acquire;
use crate::args::RunArgs;
use crate::exit::Failure;
use crate::report::Reporter;
use crate::report::wait_status::WaitStatus;
use crate::{identity, releases, server, text};
use redismutex::Error;
use redismutex::blocking::{Builder, RedisMutex};
use std::ffi::OsStr;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

pub(super) const RECONNECT_BACKOFF: Duration = Duration::from_millis(100);

/// The mutex that all attempts of `lead` or `once --repeat` share. A new one would know neither the
/// server nor its outage, and so could take a restarted server for a new one, which has no pause.
pub(super) type KeptMutex = OnceLock<RedisMutex>;

/// The builder for the run's mutex. With `--local`, this also starts the private server.
pub(super) fn builder(args: &RunArgs, program: &OsStr) -> Result<Builder, Failure> {
    let label = args.label.clone().unwrap_or_else(|| identity::label(program));
    let builder =
        server::builder(&args.server, args.expiry)?.block_time(args.busy.timeout()).label(label);
    let builder = builder.min_hold(args.min_hold.unwrap_or_default());
    Ok(match args.max_hold {
        Some(max_hold) => builder.max_hold(max_hold),
        None => builder,
    })
}

/// Retries transient errors for `timeout`. The time spent counts against the wait for the lock.
pub(super) fn connect(
    args: &RunArgs,
    builder: &Builder,
    kept: Option<&KeptMutex>,
    timeout: Duration,
    report: &Reporter,
) -> Result<RedisMutex, Error> {
    let began = Instant::now();
    let earlier = kept.and_then(KeptMutex::get);
    // One mutex makes all tries, so that it begins the pause if it has found the server down.
    let mutex = earlier.cloned().map_or_else(|| builder.clone().build(), Ok)?;
    if earlier.is_none() {
        releases::watch(&mutex);
    }
    if let Some(kept) = kept {
        kept.get_or_init(|| mutex.clone());
    }
    if args.is_optional() {
        // The acquisition connects, and gives up sooner than `connect` would.
        return Ok(redismutex::unstable::optional(args.share.apply(mutex)));
    }
    loop {
        let error = match redismutex::unstable::connect(&mutex) {
            Err(error)
                if is_transient(args, &error) && began.elapsed() + RECONNECT_BACKOFF < timeout =>
            {
                error
            }
            Ok(()) => {
                let left = args.busy.timeout().saturating_sub(began.elapsed());
                return Ok(args.share.apply(mutex).with_block_time(left));
            }
            Err(error) if earlier.is_some() => {
                return Err(lasting_refusal(args, builder, &error).unwrap_or(error));
            }
            Err(error) => return Err(error),
        };
        if !args.quiet && began.elapsed() >= acquire::MESSAGE_AFTER {
            let key = text::clean(&args.key.to_string_lossy());
            report.waiting(&WaitStatus::unknown(&key, &error));
        }
        std::thread::sleep(RECONNECT_BACKOFF);
    }
}

/// The error that ends the process, if `error` is a refusal that waiting cannot cure.
///
/// A mutex that has logged in before takes every refusal for an outage, because the password may be
/// in rotation. If no new one can be read, a new mutex judges the refusal.
fn lasting_refusal(args: &RunArgs, builder: &Builder, error: &Error) -> Option<Error> {
    let has_replied = matches!(error, Error::Unavailable { cause, .. } if cause.code().is_some());
    if !has_replied || args.server.can_read_new_password() {
        return None;
    }
    builder.clone().connect().err()
}

/// Whether connecting again may help. A refused password is retried only if the user has asked for
/// a wait.
fn is_transient(args: &RunArgs, error: &Error) -> bool {
    match error {
        Error::Unavailable { .. } => true,
        Error::Denied { .. } => {
            args.busy.wait.or(args.wait_for_server).is_some() && args.server.can_read_new_password()
        }
        _ => false,
    }
}
