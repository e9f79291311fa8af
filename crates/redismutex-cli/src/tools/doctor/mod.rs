//! `redismutex doctor`: whether locks work here.
//!
//! Knows the order of the checks and how findings are shown. Must not know what is looked at.

mod commands;
mod lock;
mod permissions;
mod server;
mod voters;

use super::json::JsonRecord;
use super::locks::locks;
use super::output::Stdout;
use super::table::table;
use crate::args::DoctorArgs;
use crate::exit::{BUSY, Failure};
use crate::report::wait_status::settling;
use crate::server::{allowed, connect};
use crate::text::clean_key;
use permissions::prefix_of;
use redismutex::blocking::RedisMutex;
use redismutex::{Error, Value};
use redismutex_core::text::printable;
use std::os::unix::ffi::OsStrExt as _;
use std::time::Duration;

/// A pause that is no longer than this is best waited for.
const LONG_PAUSE: Duration = Duration::from_secs(60);

/// A finding may quote INFO or CONFIG, whose values have any length.
const MAX_FINDING_BYTES: usize = 1024;

/// How bad it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    /// As it should be.
    Ok,
    /// Locks work, and there is something to know.
    Warning,
    /// Something has to be done before locks can be trusted; the text says what.
    Remedy,
}

/// What one check found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    level: Level,
    check: &'static str,
    text: String,
}

impl Finding {
    fn ok(check: &'static str, text: impl Into<String>) -> Self {
        Self { level: Level::Ok, check, text: text.into() }
    }

    fn warning(check: &'static str, text: impl Into<String>) -> Self {
        Self { level: Level::Warning, check, text: text.into() }
    }

    fn remedy(check: &'static str, text: impl Into<String>) -> Self {
        Self { level: Level::Remedy, check, text: text.into() }
    }

    /// The same of one server among several.
    fn of(self, name: &str) -> Self {
        Self { text: format!("{name}: {}", self.text), ..self }
    }

    fn level_name(&self) -> &'static str {
        match self.level {
            Level::Ok => "ok",
            Level::Warning => "warning",
            Level::Remedy => "remedy",
        }
    }
}

/// The server grants no free lock for this time. One client with a long expiry makes it long.
fn pause(left: Duration, address: &str) -> Finding {
    let mut text = settling(left);
    // Elsewhere another server may have to be asked, or a new pause begins.
    let is_single = !address.contains("+sentinel://") && !address.contains("+cluster://");
    if left > LONG_PAUSE && is_single {
        text += "; if all who held locks before the restart have ended, end this with \
                 DEL 'redismutex:{0}:era'";
    }
    Finding::warning("settling", text)
}

/// Examines user and server; the answer is no if anything needs a remedy.
pub(crate) fn run(args: &DoctorArgs) -> Result<u8, Failure> {
    let prefix = match &args.pattern {
        Some(pattern) => Some(prefix_of(pattern.as_bytes()).ok_or_else(|| {
            let shown = clean_key(pattern.as_bytes());
            Failure::usage(format!("'{shown}': say what your keys begin with, as in 'app:*'"))
        })?),
        None => None,
    };
    let mutex = connect(&args.server)?;
    let mut findings = vec![voters::answering(&args.server, &mutex)?];
    match locks(&mutex, None).ok().and_then(|seen| seen.settles) {
        // It grants no free lock, so there is nothing to be tried.
        Some(left) => findings.push(pause(left, mutex.address())),
        None => {
            let expiry = allowed(&args.server, lock::EXPIRY);
            findings.extend(lock::examine(&mutex, prefix, expiry));
        }
    }
    // Each further question would wait for an answer in vain.
    match command(&mutex, &[b"PING"]) {
        Err(error @ Error::Unavailable { .. }) => {
            findings.push(Finding::remedy("server", format!("it stopped answering: {error}")));
        }
        _ => findings.extend(voters::examine(&args.server, &mutex)?),
    }

    findings.iter_mut().for_each(|it| it.text = printable(&it.text, MAX_FINDING_BYTES));

    // Only now that no lock is held any more: the output may end the process.
    let mut out = Stdout::new();
    if args.json {
        for finding in &findings {
            let (check, level, text) = (finding.check, finding.level_name(), finding.text.clone());
            JsonRecord::Checked { check, level, text }.write(&mut out)?;
        }
    } else {
        let row = |it: &Finding| vec![it.level_name().into(), it.check.into(), it.text.clone()];
        table(&mut out, &findings.iter().map(row).collect::<Vec<_>>())?;
    }
    let needs_remedy = findings.iter().any(|finding| finding.level == Level::Remedy);
    Ok(if needs_remedy { BUSY } else { 0 })
}

/// One plain command to the server, or to the first of a cluster.
fn command(mutex: &RedisMutex, words: &[&[u8]]) -> Result<Value, Error> {
    mutex.servers()?.swap_remove(0).command(words)
}
