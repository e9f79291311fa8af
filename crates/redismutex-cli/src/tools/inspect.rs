//! `redismutex inspect KEY`: shows a lock's holder, waiters and last run.

use super::json::JsonRecord;
use super::output::Stdout;
use super::table::{key_text, table};
use crate::args::InspectArgs;
use crate::exit::{Failure, print_error};
use crate::report::holders::{
    HolderView, NO_RECORD_LEGEND, share_rows, unlisted, usage, waiter_cells,
};
use crate::report::last_run;
use crate::report::pause::{LockState, SKIPPED};
use crate::server::{connect, is_pause_skipped};
use crate::text::{ago, span};
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::ffi::OsStrExt as _;

/// The server cannot tell whether a holder still works.
const LEASE_LEGEND: &str = "inspect again later: if the lease never grows, its holder has \
                            crashed, does not renew, or has finished under --min-hold";

pub(crate) fn run(args: &InspectArgs) -> Result<u8, Failure> {
    let key = args.key.as_bytes();
    let lock = LockState::read(&connect(&args.server)?, key)?;
    let mut out = Stdout::new();
    if args.json {
        JsonRecord::inspected(key, &lock).write(&mut out)?;
    } else {
        write_text(&mut out, key, &lock)?;
        let has_died = lock.inspection.last_run.as_ref().is_some_and(last_run::has_no_result);
        if has_died && !io::stdout().is_terminal() {
            print_error(last_run::DIED_LEGEND);
        }
        if lock.inspection.holder.is_none()
            && lock.pause.is_some()
            && is_pause_skipped(&args.server)
        {
            print_error(SKIPPED);
        }
    }
    Ok(0)
}

fn write_text(out: &mut dyn Write, key: &[u8], lock: &LockState) -> io::Result<()> {
    let inspection = &lock.inspection;
    let mut lines = vec![("key", key_text(key))];
    match (&inspection.holder, &inspection.shares) {
        (_, Some(shares)) => {
            lines.push(("in use", usage(shares)));
            lines.push(("holders", shares.count.to_string()));
            write_fields(out, &std::mem::take(&mut lines))?;
            table(out, &share_rows(shares, inspection.server_time))?;
            write_unlisted(out, shares.count, shares.holders.len())?;
        }
        (None, None) => {
            lines.push(("holder", "nobody".to_owned()));
            lines.extend(lock.pause.map(|pause| ("state", pause.to_string())));
        }
        (Some(holder), None) => {
            let holder = HolderView::of(holder, inspection.server_time);
            let is_unknown = holder.is_unrecorded();
            lines.push(("holder", if is_unknown { "unknown".into() } else { holder.name() }));
            lines.extend(holder.age.map(|age| ("since", format!("{} ago", span(age)))));
            let lease = holder.remaining.map(|left| format!("{} left", span(left)));
            lines.push(("lease", lease.unwrap_or_else(|| "none: it never ends".to_owned())));
            let no_fence = match is_unknown {
                true => "unknown",
                false => "none: a plain SET NX client, or a slot that is moving",
            };
            lines.push(("fence", holder.fence.map_or(no_fence.to_owned(), |it| it.to_string())));
            if io::stdout().is_terminal() {
                let legend = if is_unknown { NO_RECORD_LEGEND } else { LEASE_LEGEND };
                lines.push(("note", legend.to_owned()));
            }
        }
    }
    lines.push(("waiters", inspection.waiting.to_string()));
    if let Some(run) = &inspection.last_run {
        let began = ago(run.started, inspection.server_time);
        lines.push(("last run", format!("{began} ago by {}", last_run::sentence(run))));
        if let Some(legend) = last_run::legend(run)
            && io::stdout().is_terminal()
        {
            lines.push(("note", legend.to_owned()));
        }
    }
    write_fields(out, &lines)?;

    let waiters = inspection.waiters.iter().enumerate().map(|(place, waiter)| {
        let [name, waited, kind] = waiter_cells(waiter, inspection.server_time);
        vec![format!("{:>5}.", place + 1), name, waited, kind]
    });
    table(out, &waiters.collect::<Vec<_>>())?;
    write_unlisted(out, inspection.waiting, inspection.waiters.len())
}

fn write_fields(out: &mut dyn Write, fields: &[(&str, String)]) -> io::Result<()> {
    let rows = fields.iter().map(|(name, text)| vec![(*name).to_owned(), text.clone()]);
    table(out, &rows.collect::<Vec<_>>())
}

fn write_unlisted(out: &mut dyn Write, count: u64, listed: usize) -> io::Result<()> {
    unlisted(count, listed).map_or(Ok(()), |line| writeln!(out, " {line}"))
}
