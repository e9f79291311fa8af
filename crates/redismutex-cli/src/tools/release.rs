//! `redismutex release KEY`. With `--force`, takes a lock away from its holder.

use super::confirm::confirm;
use super::output::Stdout;
use super::table::key_text;
use crate::args::ReleaseArgs;
use crate::exit::{BUSY, Failure, OTHER, UNAVAILABLE};
use crate::hold::release::{release_local, release_of};
use crate::report::holders::held_by;
use crate::server::connect;
use redismutex_core::external::ForcedRelease;
use std::io::Write as _;
use std::os::unix::ffi::OsStrExt as _;

/// The exit code if the lock was free or the user declined.
const NOT_RELEASED: u8 = BUSY;

pub(crate) fn run(args: &ReleaseArgs) -> Result<u8, Failure> {
    let key = args.key.as_bytes();
    if (!args.force || args.value.is_some()) && release_local(key, args.value.as_deref())? {
        return Ok(0);
    }
    if !args.force && args.value.is_none() {
        crate::hold::release::check_held()?;
        return crate::hold::release::release_own(&connect(&args.server)?, key);
    }
    let mutex = connect(&args.server)?;
    if let Some(value) = &args.value {
        return crate::hold::release::release(&mutex, key, value);
    }
    let name = key_text(key);
    let mut out = Stdout::new();
    let mut refused = None;
    // The loop repeats if the lock gets a new holder while the user is confirming.
    loop {
        let inspection = mutex.inspect(key)?;
        // Several shares have one value under the key, so releasing that value releases them all.
        let Some((owner, holder)) = held_by(&inspection).zip(inspection.holder) else { break };
        if refused.as_ref() == Some(&holder.value) {
            return Err(Failure::new(
                UNAVAILABLE,
                format!("{name}: {}", ForcedRelease::STILL_HELD),
            ));
        }
        if refused.is_some() {
            writeln!(out, "{name} has changed hands meanwhile")?;
            out.flush()?;
        }
        let situation = format!("{name} is held by {owner}, which may still be working");
        if !args.yes && !confirm(&situation, "Take it away?")? {
            writeln!(out, "{name} stays with {owner}")?;
            return Ok(NOT_RELEASED);
        }
        // An empty value cannot be an owner token.
        if !holder.value.is_empty() && release_of(&mutex, key, &holder.value)? {
            writeln!(out, "released {name}, held by {owner}")?;
            return Ok(0);
        }
        // A value that is not UTF-8 was decoded lossily, so it would never match.
        if holder.value.is_empty() || holder.value.contains(char::REPLACEMENT_CHARACTER) {
            let message = format!("the value of {name} is not an owner token: delete it with DEL");
            return Err(Failure::new(OTHER, message));
        }
        refused = Some(holder.value);
    }
    let found = if refused.is_none() { "nobody holds" } else { "by now nobody holds" };
    writeln!(out, "{found} {name}")?;
    Ok(NOT_RELEASED)
}
