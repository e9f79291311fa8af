//! `redismutex inspect KEY`: all that is known of one lock.

use super::json::JsonRecord;
use super::output::Stdout;
use super::table::{ago, key_text, table};
use crate::args::InspectArgs;
use crate::exit::Failure;
use crate::report::last_run;
use crate::report::wait_status::settling;
use crate::server::connect;
use crate::text::{client_name, holder_name, span};
use redismutex::Inspection;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt as _;

/// Shows who holds the lock and who waits for it, in order.
pub(crate) fn run(args: &InspectArgs) -> Result<u8, Failure> {
    let key = args.key.as_bytes();
    let seen = connect(&args.server)?.inspect(key)?;
    let mut out = Stdout::new();
    if args.json {
        JsonRecord::inspected(key, &seen).write(&mut out)?;
    } else {
        write_text(&mut out, key, &seen)?;
    }
    Ok(0)
}

fn write_text(out: &mut dyn Write, key: &[u8], seen: &Inspection) -> io::Result<()> {
    let mut lines = vec![("key", key_text(key))];
    match &seen.holder {
        None => {
            lines.push(("holder", "nobody".to_owned()));
            if let Some(left) = seen.settles {
                lines.push(("state", settling(left)));
            }
        }
        Some(holder) => {
            lines.push(("holder", holder_name(holder)));
            if let Some(since) = holder.since {
                lines.push(("since", format!("{} ago", ago(since, seen.server_time))));
            }
            let lease = holder.remaining.map(|left| format!("{} left", span(left)));
            lines.push(("lease", lease.unwrap_or_else(|| "none: it never ends".to_owned())));
            match holder.fence {
                Some(fence) => lines.push(("fence", fence.to_string())),
                None => lines.push((
                    "fence",
                    "none: a plain SET NX client, or a slot that is moving".to_owned(),
                )),
            }
        }
    }
    lines.push(("waiters", seen.waiting.to_string()));
    if let Some(run) = &seen.last_run {
        let began = ago(run.started, seen.server_time);
        lines.push(("last run", format!("{began} ago by {}", last_run::sentence(run))));
    }
    let lines: Vec<_> = lines.into_iter().map(|(name, text)| vec![name.to_owned(), text]).collect();
    table(out, &lines)?;

    let waiters = seen.waiters.iter().enumerate().map(|(place, waiter)| {
        let since = format!("for {}", ago(waiter.since, seen.server_time));
        vec![format!("{:>5}.", place + 1), client_name(waiter.label.as_deref(), true), since]
    });
    table(out, &waiters.collect::<Vec<_>>())?;
    let unlisted = seen.waiting.saturating_sub(seen.waiters.len() as u64);
    if unlisted > 0 {
        writeln!(out, "       and {unlisted} more")?;
    }
    Ok(())
}
