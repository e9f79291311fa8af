//! Rejects options that cannot work, before the lock is requested.

use crate::args::{OnLost, RunArgs};
use crate::env::HELD;
use crate::exit::Failure;
use crate::report::holders::is_held_by;
use crate::{executable, shell_line, text};
use redismutex::blocking::RedisMutex;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

/// Linux allows 128 KiB for a variable, with its name and the final NUL.
const LONGEST_KEY: usize = 128 * 1024 - "REDISMUTEX_KEY=\0".len();
/// REDISMUTEX_FENCES has the same limit, and 16 digits and a separator for each key.
const MOST_KEYS: usize = (128 * 1024 - "REDISMUTEX_FENCES=".len()) / 17;

pub(super) fn check_options(args: &RunArgs) -> Result<(), Failure> {
    check_key_is_given(args)?;
    args.shell_command.as_deref().map_or(Ok(()), shell_line::check)?;
    args.share.share()?;
    if args.key.len() > LONGEST_KEY {
        return Err(Failure::usage(format!(
            "the key has {} bytes, and REDISMUTEX_KEY holds {LONGEST_KEY}: use a shorter key",
            args.key.len()
        )));
    }
    let count = args.keys().count();
    if count > MOST_KEYS {
        return Err(Failure::usage(format!(
            "there are {count} keys, and REDISMUTEX_FENCES holds the fences of {MOST_KEYS}: use \
             fewer --also, or one key that stands for them all"
        )));
    }
    check_optional(args)?;
    match (args.min_hold, args.max_hold) {
        (Some(least), Some(most)) if least > most => Err(Failure::usage(format!(
            "--min-hold ({}) is longer than --max-hold ({}): the lock would be released too early",
            text::span(least),
            text::span(most)
        ))),
        _ => Ok(()),
    }
}

/// Refuses `run -- CMD ARGS`, as from an unset `$KEY`: it would lock CMD and run ARGS. A key behind
/// `--` is meant if it is no program, or if another `--` follows it.
fn check_key_is_given(args: &RunArgs) -> Result<(), Failure> {
    let words = std::env::args_os().rev().skip(args.command.len());
    let is_behind_dashes = words.take(2).eq([args.key.clone(), "--".into()]);
    let is_before_dashes = args.command.first().is_some_and(|word| word == "--");
    if !is_behind_dashes || is_before_dashes || executable::find(&args.key).is_err() {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "no key comes before `--`, so the command did not run: {} is a program, and would be taken \
         for the key; hint: write KEY -- CMD, and check that the key's variable is set",
        text::quoted(args.key.as_bytes())
    )))
}

fn check_optional(args: &RunArgs) -> Result<(), Failure> {
    let contradiction = match args.is_optional() {
        true if args.on_lost() != OnLost::Warn => {
            "never stops a command for its lock: leave out --on-lost"
        }
        true if args.busy.wait_out_pause => "does not wait for a pause: leave out --wait-out-pause",
        true if args.wait_for_server.is_some() => {
            "does not wait for the server: leave out --wait-for-server"
        }
        _ => return Ok(()),
    };
    Err(Failure::usage(format!("--on-unavailable run {contradiction}")))
}

/// Refuses `--on-unavailable run` for `subcommand`, which promises that only one host does `what`.
pub(super) fn require_lock(args: &RunArgs, subcommand: &str, what: &str) -> Result<(), Failure> {
    match args.is_optional() {
        true => Err(Failure::usage(format!(
            "`{subcommand}` has no --on-unavailable run, because every host would then {what}. If \
             that does no harm, use `redismutex run`"
        ))),
        false => Ok(()),
    }
}

/// Fails if an enclosing `run` or `hold` has the lock, because waiting for it would deadlock.
/// So could a second share: it may queue behind a waiter that waits for the first.
pub(crate) fn check_nesting(key: &OsStr, mutex: &RedisMutex) -> Result<(), Failure> {
    let Some(outer) = std::env::var_os(HELD) else { return Ok(()) };
    // Errors are ignored here, because the wait that follows reports them.
    let Ok(inspection) = mutex.inspect(key.as_bytes()) else { return Ok(()) };
    let outer = outer.to_string_lossy();
    if !outer.split(' ').any(|value| is_held_by(&inspection, value)) {
        return Ok(());
    }
    let key = text::quoted(key.as_bytes());
    let would = if inspection.shares.is_some() { "could" } else { "would" };
    Err(Failure::usage(format!(
        "lock {key} is held by the `redismutex run` or `hold` that this was started under: it \
         {would} wait for itself; hint: leave one of them out, or choose another key"
    )))
}
