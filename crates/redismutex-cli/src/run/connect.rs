//! Connects to the server, and retries while the server restarts.

use super::acquire;
use crate::args::RunArgs;
use crate::exit::Failure;
use crate::report::Reporter;
use crate::report::wait_status::WaitStatus;
use crate::{identity, server, text};
use redismutex::Error;
use redismutex::blocking::{Builder, RedisMutex};
use std::ffi::OsStr;
use std::time::{Duration, Instant};

const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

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
    timeout: Duration,
    report: &Reporter,
) -> Result<RedisMutex, Error> {
    let began = Instant::now();
    loop {
        let error = match builder.clone().connect() {
            Err(error)
                if is_transient(args, &error) && began.elapsed() + RECONNECT_PAUSE < timeout =>
            {
                error
            }
            Ok(mutex) => {
                let left = args.busy.timeout().saturating_sub(began.elapsed());
                return Ok(args.share.apply(mutex).with_block_time(left));
            }
            Err(error) => return Err(error),
        };
        if !args.quiet && began.elapsed() >= acquire::MESSAGE_AFTER {
            let key = text::clean(&args.key.to_string_lossy());
            report.waiting(&WaitStatus::unknown(&key, &error));
        }
        std::thread::sleep(RECONNECT_PAUSE);
    }
}

/// Whether connecting again may help. A refused password is retried only with `--wait` and
/// `--password-file`, because the file may be about to get the server's new password.
fn is_transient(args: &RunArgs, error: &Error) -> bool {
    match error {
        Error::Unavailable { .. } => true,
        Error::Denied { .. } => args.busy.wait.is_some() && args.server.password_file.is_some(),
        _ => false,
    }
}
