//! `redismutex ls`: lists the held locks and the last runs of `once`.

use super::json::JsonRecord;
use super::locks::{LockFinder, LockRow, PACED_NOTICE, RECOVERY_NOTICE, RunRecord, Snapshot};
use super::output::Stdout;
use super::poller::Poller;
use super::progress::with_progress;
use super::table::{key_text, table, table_width};
use crate::args::LsArgs;
use crate::exit::{Failure, print_error};
use crate::report::holders::NO_RECORD_LEGEND;
use crate::report::last_run;
use crate::report::pause::SKIPPED;
use crate::server::{connect, is_pause_skipped, summaries};
use crate::text;
use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::time::{Duration, Instant};
use terminal_size::{Width, terminal_size_of};

/// How often the age of a stale list is redrawn.
const AGE_REDRAW_INTERVAL: Duration = Duration::from_secs(1);
/// The list counts as stale when a refresh is this late.
const STALE_AFTER: Duration = Duration::from_secs(3);
/// Labels and keys are not truncated below these widths.
const SHORTEST_LABEL: usize = 12;
const SHORTEST_KEY: usize = 10;
/// Without a terminal, a lasting error is logged again at this interval.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
const PATTERN_HINT: &str = "the list can miss the locks of other libraries, and of clients whose \
                            ACL denies scripts or redismutex's own keys. To see all, give a \
                            pattern such as 'jobs:*'";
/// The start of the key that Python's `MutexTask` leaves after each task, behind any prefix.
const CELERY_FINISHED: &str = "redismutex-finished:";

pub(crate) fn run(args: &LsArgs) -> Result<u8, Failure> {
    if let (Some(_), Some(time)) = (args.watch, args.pattern.as_ref().and_then(|it| it.to_str()))
        && redismutex_core::parse_duration(time).is_ok()
    {
        // In `--watch 5`, clap takes the 5 for the pattern, so the list would stay empty.
        return Err(Failure::usage(format!("--watch {time}: write --watch={time}")));
    }
    let began = Instant::now();
    let pattern = args.pattern.as_ref().map(|pattern| pattern.as_bytes().to_vec());
    let mut finder =
        LockFinder::new(connect(&args.server)?, pattern).judging(summaries(&args.server)?);
    let in_place = args.watch.is_some() && !args.json && text::is_interactive(&io::stdout());
    if !in_place {
        finder = finder.without_turns();
    }
    let examined = finder.examined.clone();
    let mut scan = || finder.reachable_locks_and_runs();
    // An error in the first scan is fatal. Later errors may be transient.
    let (snapshot, failure) =
        if args.json { scan() } else { with_progress(began, &examined, scan) }?;
    let mut list = ListPrinter::new(&finder, args.json, in_place);
    list.show(&snapshot)?;
    if snapshot.pause.is_some() && !args.json && is_pause_skipped(&args.server) {
        print_error(SKIPPED);
    }
    if let Some(error) = failure {
        print_error("the list is incomplete");
        return Err(error);
    }
    match args.watch {
        Some(interval) => watch(finder, interval, list, snapshot),
        None => Ok(0),
    }
}

/// The fallback of `redismutex top` on a terminal without cursor control.
#[cfg(feature = "top")]
pub(super) fn watch_as_text(mut finder: LockFinder, interval: Duration) -> Result<u8, Failure> {
    let snapshot = finder.locks_and_runs()?;
    let mut list = ListPrinter::new(&finder, false, false);
    list.show(&snapshot)?;
    watch(finder, interval, list, snapshot)
}

/// Prints the list again after each `interval`, until standard output is closed.
fn watch(
    mut finder: LockFinder,
    interval: Duration,
    mut list: ListPrinter,
    mut snapshot: Snapshot,
) -> Result<u8, Failure> {
    let mut seen = Instant::now();
    let mut error_text = None;
    finder.idle(interval);
    let poller = Poller::with_idle(finder, interval, LockFinder::locks_and_runs, LockFinder::idle)?;
    loop {
        match poller.next_within(AGE_REDRAW_INTERVAL) {
            Some(Ok(fresh)) => {
                snapshot = fresh;
                seen = Instant::now();
                error_text = None;
                list.again(&snapshot)?;
                continue;
            }
            Some(Err(error)) => error_text = Some(error.message),
            None if error_text.is_none() && seen.elapsed() < interval + STALE_AFTER => continue,
            None => {}
        }
        let why = error_text.as_deref().unwrap_or("the server does not answer");
        list.show_stale(&snapshot, seen.elapsed(), why)?;
    }
}

/// Prints snapshots as a table or as JSON.
struct ListPrinter {
    out: Stdout,
    json: bool,
    /// Whether each list replaces the previous one on the screen, as in watch(1).
    in_place: bool,
    /// When a stale list was last logged.
    last_warning: Option<Instant>,
    /// The server and its database, without a login.
    address: String,
    has_pattern: bool,
    /// Whether the next list gets notes. A log needs them only once.
    has_notes: bool,
    /// Whether the last list had an obstacle. A log needs it only once.
    had_obstacle: bool,
}

impl ListPrinter {
    fn new(finder: &LockFinder, json: bool, in_place: bool) -> Self {
        let address = finder.mutex.address().to_owned();
        let has_pattern = finder.pattern.is_some();
        let out = Stdout::new();
        let has_notes = !json;
        Self {
            out,
            json,
            in_place,
            last_warning: None,
            address,
            has_pattern,
            has_notes,
            had_obstacle: false,
        }
    }

    fn again(&mut self, snapshot: &Snapshot) -> io::Result<()> {
        if self.last_warning.take().is_some() {
            print_error(RECOVERY_NOTICE);
        }
        if !self.in_place && !self.json {
            writeln!(self.out)?;
        }
        self.show(snapshot)
    }

    fn show(&mut self, snapshot: &Snapshot) -> io::Result<()> {
        if self.in_place {
            // Move the cursor to the top left, and clear the screen.
            write!(self.out, "\x1b[H\x1b[2J")?;
        }
        let out = &mut self.out;
        if self.json {
            snapshot.locks.iter().try_for_each(|row| JsonRecord::listed(row).write(out))?;
            snapshot.runs.iter().try_for_each(|run| JsonRecord::ran(run).write(out))?;
            snapshot.pause.iter().try_for_each(|pause| JsonRecord::paused(*pause).write(out))?;
        } else {
            let folds = !self.has_pattern && io::stdout().is_terminal();
            let (folded, shown): (Vec<_>, Vec<_>) =
                snapshot.locks.iter().partition(|row| folds && is_finished_marker(row));
            write_table(out, locks(&shown))?;
            if !folded.is_empty() {
                writeln!(out, "{}", folded_line(folded.len()))?;
            }
            if !snapshot.runs.is_empty() {
                writeln!(out)?;
                write_table(out, last_runs(&snapshot.runs))?;
            }
            if io::stdout().is_terminal() {
                let legends = snapshot.runs.iter().filter_map(|it| last_run::legend(&it.last));
                BTreeSet::from_iter(legends).iter().try_for_each(|it| writeln!(out, "{it}"))?;
            }
            snapshot.pause.iter().try_for_each(|pause| writeln!(out, "\n{pause}"))?;
            if snapshot.is_paced && self.in_place {
                writeln!(out, "\n{PACED_NOTICE}")?;
            }
        }
        self.out.flush()?;
        let is_known = std::mem::replace(&mut self.had_obstacle, snapshot.obstacle.is_some());
        if let Some(obstacle) = &snapshot.obstacle
            && (self.in_place || !is_known)
        {
            print_error(obstacle);
        }
        if std::mem::replace(&mut self.has_notes, self.in_place) {
            self.print_notes(snapshot);
        }
        Ok(())
    }

    /// Says what the table may hide. Programs read the table, so this goes to standard error.
    fn print_notes(&self, Snapshot { locks, runs, .. }: &Snapshot) {
        let is_empty = locks.is_empty() && runs.is_empty();
        if is_empty {
            print_error(&format!("found no lock in {}", self.address));
        }
        if !io::stdout().is_terminal() && runs.iter().any(|it| last_run::has_no_result(&it.last)) {
            print_error(last_run::DIED_LEGEND);
        }
        if io::stdout().is_terminal() && locks.iter().any(|row| row.holder.is_unrecorded()) {
            print_error(NO_RECORD_LEGEND);
        }
        let has_foreign = locks.iter().any(|row| row.holder.fence.is_none());
        if !self.has_pattern && (is_empty || has_foreign) {
            print_error(PATTERN_HINT);
        }
    }

    /// Reports that the list is `age` old, and why.
    fn show_stale(&mut self, snapshot: &Snapshot, age: Duration, why: &str) -> io::Result<()> {
        let sentence = format!("as of {} ago: {}", text::span(age), text::escaped(why));
        if !self.in_place {
            if self.last_warning.is_none_or(|when| when.elapsed() >= REPEAT_INTERVAL) {
                print_error(&sentence);
                self.last_warning = Some(Instant::now());
            }
            return Ok(());
        }
        self.show(snapshot)?;
        writeln!(self.out, "\n{sentence}")?;
        self.out.flush()
    }
}

/// Marks a cell that is a guess. A script gets the bare words.
fn doubt(is_guess: bool) -> &'static str {
    if is_guess && io::stdout().is_terminal() { "?" } else { "" }
}

/// Whether `row` only records that a Celery task has finished. `MutexTask`'s other keys can explain
/// why a task waits or is not sent, so they are never folded.
fn is_finished_marker(row: &LockRow) -> bool {
    row.waiting == 0 && String::from_utf8_lossy(&row.key).contains(CELERY_FINISHED)
}

fn folded_line(count: usize) -> String {
    let markers = match count {
        1 => "marker of a finished Celery task is",
        _ => "markers of finished Celery tasks are",
    };
    format!("{count} {markers} not shown: ls '*{CELERY_FINISHED}*'")
}

fn locks(rows: &[&LockRow]) -> Vec<Vec<String>> {
    let cells = |row: &LockRow| {
        vec![
            key_text(&row.key),
            row.holder.cell(row.shares.as_ref()) + doubt(row.holder.is_unrecorded()),
            row.holder.age.map_or_else(dash, text::span),
            text::left(row.holder.remaining),
            row.waiting.to_string(),
            row.holder.fence.map_or_else(dash, |fence| fence.to_string()),
        ]
    };
    let head = ["KEY", "HOLDER", "HELD", "LEFT", "WAITERS", "FENCE"].map(str::to_owned);
    [head.into()].into_iter().chain(rows.iter().copied().map(cells)).collect()
}

fn last_runs(runs: &[RunRecord]) -> Vec<Vec<String>> {
    let cells = |RunRecord { key, last, server_time }: &RunRecord| {
        let code = last.exit_code.map(|code| code.to_string());
        let doubt = doubt(last_run::has_no_result(last));
        vec![
            key_text(key),
            last_run::host(last),
            format!("{} ago", text::ago(last.started, *server_time)),
            last_run::took(last).map_or_else(dash, text::span),
            code.unwrap_or_else(|| format!("{}{doubt}", last_run::unfinished_state(last))),
            last.tries.to_string(),
        ]
    };
    let head = ["KEY", "LAST RUN BY", "BEGAN", "TOOK", "EXIT CODE", "TRIES"].map(str::to_owned);
    [head.into()].into_iter().chain(runs.iter().map(cells)).collect()
}

/// Fits the table to the terminal by dropping the last column, then truncating labels, then keys.
fn write_table(out: &mut dyn Write, mut lines: Vec<Vec<String>>) -> io::Result<()> {
    if let Some((Width(room), _)) = terminal_size_of(io::stdout()) {
        fit_to_width(&mut lines, room.into());
    }
    table(out, &lines)
}

fn fit_to_width(lines: &mut [Vec<String>], room: usize) {
    if table_width(lines) > room {
        lines.iter_mut().for_each(|line| line.truncate(5));
    }
    fit(lines, 1, room, SHORTEST_LABEL, text::fit_start);
    fit(lines, 0, room, SHORTEST_KEY, text::fit);
}

/// Cuts one column until the table is no wider than `room`, but not to less than `shortest`.
fn fit(
    lines: &mut [Vec<String>],
    column: usize,
    room: usize,
    shortest: usize,
    cut: fn(&str, usize) -> String,
) {
    let beyond = table_width(lines).saturating_sub(room);
    let widest = lines.iter().map(|line| text::columns(&line[column])).max().unwrap_or_default();
    let most = widest.saturating_sub(beyond).max(shortest);
    lines.iter_mut().for_each(|line| line[column] = cut(&line[column], most));
}

fn dash() -> String {
    "-".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_keeps_to_the_terminal_and_keeps_its_keys() {
        let line = |key: &str, fence: &str| {
            [key, "web-1:7 deploy.sh --to production", "12s", "26s", "3", fence]
                .map(str::to_owned)
                .to_vec()
        };
        for (room, has_fence) in [(100, true), (80, false), (60, false), (40, false)] {
            let mut lines = vec![line("deploy/production", "1797631277949554"); 2];
            fit_to_width(&mut lines, room);
            assert!(table_width(&lines) <= room, "{lines:?}");
            let key = if room == 40 { "deploy…uction" } else { "deploy/production" };
            assert!(lines[1][0] == key && lines[1][1].starts_with("web-1:7 d"), "{lines:?}");
            assert_eq!(lines[1].len() == 6, has_fence);
        }
    }
}
