//! --password-command: a shell line that prints the login, such as a token that expires.
//!
//! The output travels only through a pipe. No message quotes it or the line, as both may be secret.
//!
//! The order is [`fetch_ahead`], perhaps [`forget_if_timed_out`], and then [`from_command`], whose
//! first connection takes the fetched login. Each later connection runs the command itself.

mod fetch;
mod output;
mod watcher;

pub(crate) use fetch::discard_errors;
pub(crate) use watcher::run_if_invoked;

use output::Login;
use redismutex::blocking::Builder;
use redismutex::unstable::{LoginSource, with_login_source};
use redismutex_core::sync::{Mutex, lock};
use std::ffi::OsStr;
use std::time::{Duration, Instant};

/// The outcome of [`fetch_ahead`], until a connection takes it.
static AHEAD: Mutex<Option<Result<Login, String>>> = Mutex::new(None);
/// How long that has taken, by which the library tells a slow command from one that hangs.
static TOOK_AHEAD: Mutex<Duration> = Mutex::new(Duration::ZERO);

/// Runs the command for the next connection, which could not wait as long for it. A failure is kept
/// too, so that each subcommand treats it like that of any later fetch.
pub(super) fn fetch_ahead(line: &OsStr) {
    if lock(&AHEAD).is_none() {
        let began = Instant::now();
        let outcome = login(line);
        *lock(&TOOK_AHEAD) = began.elapsed();
        *lock(&AHEAD) = Some(outcome);
    }
}

/// Drops a first fetch that has used up its time since `began`, for a job that may run without its
/// lock. The library takes a failed fetch for a wrong setting, which would stop that job. A fetch
/// that it finds overdue itself counts as an outage, in which the job runs.
pub(crate) fn forget_if_timed_out(began: Instant) {
    if began.elapsed() >= fetch::TIME_LIMIT {
        lock(&AHEAD).take_if(|outcome| outcome.is_err());
    }
}

pub(super) fn from_command(builder: Builder, line: &OsStr) -> Builder {
    let line = line.to_owned();
    let builder = builder.credentials(move || {
        let ahead = lock(&AHEAD).take();
        let Login { username, password } = ahead.unwrap_or_else(|| login(&line))?;
        Ok((username, Some(password)))
    });
    let took_ahead = *lock(&TOOK_AHEAD);
    with_login_source(builder, LoginSource::Command { took_ahead })
}

fn login(line: &OsStr) -> Result<Login, String> {
    let login = fetch::run(line).and_then(|printed| output::parse(&printed));
    login.map_err(|fault| format!("--password-command {fault}"))
}
