//! Connects to the server, and retries while the server restarts.

use super::kept_mutex::{KeptMutex, new_mutex};
use super::loss::RENEWALS_PER_LEASE;
use super::server_wait::ServerWait;
use crate::args::RunArgs;
use crate::exit::{Failure, fault_of};
use crate::report::wait_status::{MESSAGE_AFTER, WaitStatus};
use crate::report::{Event, Reporter, note_logged_outage};
use crate::server::lasting_refusal::LastingRefusal;
use crate::{identity, server, text};
use redismutex::Error;
use redismutex::blocking::{Builder, RedisMutex};
use redismutex::unstable::change_settings;
use redismutex_core::{SERVER_BACKOFF, Settings};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::time::Instant;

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

/// Connects for one attempt. The time spent counts against the wait for the lock.
pub(super) fn connect(
    args: &RunArgs,
    server_wait: ServerWait,
    builder: &Builder,
    kept: Option<&KeptMutex>,
    report: &Reporter,
) -> Result<RedisMutex, Failure> {
    let began = Instant::now();
    let mutex = match kept {
        Some(kept) => kept.for_attempt(builder)?,
        None => new_mutex(builder)?,
    };
    let mutex = change_settings(mutex, |it| it.renewals_per_lease = RENEWALS_PER_LEASE);
    if args.is_optional() {
        // The acquisition connects, and gives up sooner than `connect` would.
        return Ok(change_settings(args.share.apply(mutex), Settings::make_optional));
    }
    match kept {
        // `lead` and `once --repeat` retry by themselves, with a backoff.
        Some(kept) => {
            let outcome = redismutex::unstable::connect(&mutex);
            if kept.has_reconnected(outcome.is_ok()) {
                report.end_connection_outage();
            }
            kept.judge(outcome, builder)?;
        }
        None => connect_with_retries(args, server_wait, &mutex, began, report)
            .map_err(|error| with_default_limit(error.into(), args, server_wait))?,
    }
    let wait = server_wait.with_lock_wait(args, kept.is_some()).after(began.elapsed());
    Ok(change_settings(args.share.apply(mutex), |it| it.wait = wait))
}

/// One mutex makes all tries, so that it notices if one of its servers restarts meanwhile.
fn connect_with_retries(
    args: &RunArgs,
    server_wait: ServerWait,
    mutex: &RedisMutex,
    began: Instant,
    report: &Reporter,
) -> Result<(), Error> {
    let key = text::quoted(args.key.as_bytes());
    let mut refusal = LastingRefusal::default();
    loop {
        let Err(error) = redismutex::unstable::connect(mutex) else { return Ok(()) };
        let has_time = began.elapsed() + SERVER_BACKOFF < server_wait.limit();
        if !has_time || !is_transient(args, server_wait, &error) {
            return Err(error);
        }
        if !args.quiet && began.elapsed() >= MESSAGE_AFTER {
            report.waiting(&WaitStatus::unknown(&key, &error));
        }
        // Whoever passes `--wait-for-server` expects the server to be away for that long.
        if args.quiet
            && args.wait_for_server.is_none()
            && let Some(description) = refusal.update(fault_of(&error))
            && let Some(message) = &refusal.take_warning(&key, &description)
        {
            report.emit(&Event::Warning { message });
            note_logged_outage();
        }
        std::thread::sleep(SERVER_BACKOFF);
    }
}

/// Says why a command that would wait for the lock without a limit has given up on the server.
fn with_default_limit(failure: Failure, args: &RunArgs, server_wait: ServerWait) -> Failure {
    // A hint of the cause is more specific, and a message has at most one.
    let has_hint = failure.fault.as_ref().is_some_and(|fault| fault.hint().is_some());
    let blames_command = args.server.password_command.is_some()
        && failure.fault.as_ref().is_some_and(|fault| fault.is_wrong_setting());
    if !server_wait.is_default() || !failure.is_outage || has_hint || blames_command {
        return failure;
    }
    let message = format!(
        "{}; hint: to wait longer than {} for Redis, pass --wait-for-server TIME",
        failure.message,
        text::span(server_wait.limit())
    );
    Failure { message, ..failure }
}

/// Whether connecting again may help. A refused password is retried only if the user has asked for
/// a wait.
fn is_transient(args: &RunArgs, server_wait: ServerWait, error: &Error) -> bool {
    match error {
        Error::Unavailable { .. } => true,
        Error::Denied { .. } => {
            matches!(server_wait, ServerWait::Explicit(_)) && args.server.has_password_source()
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use crate::args::{Cli, Command};
    use clap::Parser as _;

    #[test]
    fn durations_reach_the_settings_of_the_core() {
        let line = "redismutex run --url redis://h --wait 136 --expiry 303 --max-hold 187 k true";
        let Command::Run(args) = Cli::parse_from(line.split(' ')).into_command() else { panic!() };
        let settings = format!("{:?}", super::builder(&args, "true".as_ref()).unwrap());
        for duration in ["block_time: 136s", "expiry: 303s", "max_hold: Some(187s)"] {
            assert!(settings.contains(duration), "{duration} is not in {settings}");
        }
    }
}
