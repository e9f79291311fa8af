//! `redismutex doctor`: checks whether locks work on this server for this user.

mod acl;
mod cache;
mod commands;
mod failover;
mod fallback;
mod info;
mod lock;
mod needs;
mod once;
mod records;
mod server;
mod settings;
mod shares;
mod units;
mod uptime;
mod url;
mod user;
mod verdict;
mod voters;

use super::json::JsonRecord;
use super::locks::{LockFinder, current_pause};
use super::output::Stdout;
use super::table::wrapped_table;
use crate::args::DoctorArgs;
use crate::exit::{BUSY, Failure, print_error};
use crate::server::{bare_numbers, connect_quietly, deployment, shard, summaries};
use crate::text::clean_key;
use redismutex::blocking::RedisMutex;
use redismutex::unstable::pause::ignore_pauses;
use redismutex::{Error, Value};
use redismutex_core::protocol::Fault;
use redismutex_core::text::printable;
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use terminal_size::{Width, terminal_size_of};
use user::{ASK_FOR_PATTERN, AclUser, prefix_of};
use verdict::Obstacle;

/// Findings are truncated, because they may quote INFO or CONFIG values of any length.
const MAX_FINDING_BYTES: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Severity {
    Ok,
    /// Locks work, with a limitation or a risk.
    Warning,
    /// Locks cannot be trusted until the remedy in the text is applied.
    Remedy,
}

/// What one check of `doctor` found: one row of its report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    level: Severity,
    check: &'static str,
    /// For an `ok`, this should fit one line of a terminal.
    text: String,
    /// The details of an `ok`, which a terminal shows below the table.
    note: Option<String>,
    obstacle: Option<Obstacle>,
}

impl Finding {
    fn new(level: Severity, check: &'static str, text: String) -> Self {
        Self { level, check, text, note: None, obstacle: None }
    }

    fn ok(check: &'static str, text: impl Into<String>) -> Self {
        Self::new(Severity::Ok, check, text.into())
    }

    fn warning(check: &'static str, text: impl Into<String>) -> Self {
        Self::new(Severity::Warning, check, text.into())
    }

    fn remedy(check: &'static str, text: impl Into<String>) -> Self {
        Self::new(Severity::Remedy, check, text.into())
    }

    fn with_note(self, note: impl Into<String>) -> Self {
        let note = match self.note {
            Some(earlier) => format!("{earlier}; {}", note.into()),
            None => note.into(),
        };
        Self { note: Some(note), ..self }
    }

    fn with_obstacle(self, obstacle: Obstacle) -> Self {
        Self { obstacle: Some(obstacle), ..self }
    }

    /// Prefixes the text and the note with the name of a server.
    fn of(self, name: &str) -> Self {
        let named = |text| format!("{name}: {text}");
        Self { text: named(self.text), note: self.note.map(named), ..self }
    }

    fn text_with_note(&self) -> String {
        match &self.note {
            // The space keeps a URL at the end of the text in a word of its own.
            Some(note) => format!("{} - {note}", self.text),
            None => self.text.clone(),
        }
    }

    /// The name of the check in the table. JSON keeps the released name of the pause.
    fn title(&self) -> &'static str {
        if self.check == failover::PAUSE { "pause" } else { self.check }
    }

    fn level_name(&self) -> &'static str {
        match self.level {
            Severity::Ok => "ok",
            Severity::Warning => "warning",
            Severity::Remedy => "remedy",
        }
    }
}

/// Exits with 1 if any finding needs a remedy.
pub(crate) fn run(args: &DoctorArgs) -> Result<u8, Failure> {
    let prefix = match &args.pattern {
        Some(pattern) => Some(prefix_of(pattern.as_bytes()).ok_or_else(|| {
            let shown = clean_key(pattern.as_bytes());
            Failure::usage(format!("'{shown}': give the prefix of your keys, as in 'app:*'"))
        })?),
        None => None,
    };
    let urls = summaries(&args.server)?;
    let user_of = |mutex| AclUser::of(mutex, &urls, prefix).map_err(Failure::usage);
    let mutex = match connect_quietly(&args.server) {
        Ok(mutex) => mutex,
        Err(failure) if failure.fault.as_ref().is_some_and(Fault::is_acl_denial_of_command) => {
            let user = user_of(None)?;
            let mut findings = acl::without_connection(&urls, &user);
            findings.extend(user.is_guess.then(|| Finding::remedy("acquire", ASK_FOR_PATTERN)));
            report(args, findings)?;
            return Err(failure);
        }
        // The ACL denies the database, and the message names it.
        Err(failure) if failure.fault.as_ref().is_some_and(Fault::is_acl_denial) => {
            report(args, vec![Finding::warning(acl::CHECK, &failure.message)])?;
            return Err(failure);
        }
        Err(failure) => return Err(failure),
    };
    let mut findings = vec![voters::answering(&args.server, &mutex)?];
    // The other checks would pass or fail by the slot of the test key.
    if let Some(fault) = shard::fault(&mutex) {
        findings.push(Finding::remedy(url::CHECK, fault));
        return report(args, findings);
    }
    let mut user = user_of(Some(&mutex))?;
    let settings = deployment(&args.server)?;
    let skips_pause = url::skips_pause(&settings);
    let rules = acl::examine(&mutex, &urls, &user, skips_pause);
    user.lacks_rules = rules.iter().any(|it| it.check == acl::CHECK);
    findings.extend(rules);
    // A user that may not list locks can still see a pause.
    let listing = LockFinder::new(mutex.clone(), None).locks();
    let inspected = listing.map_or_else(|_| current_pause(&mutex), |seen| seen.pause);
    let pause = failover::pause(&args.server, &mutex, inspected);
    let tries_lock = pause.as_ref().is_none_or(|it| it.allows_test_lock);
    let pause = pause.map(|it| it.finding).or_else(|| failover::first_pause(&args.server, &mutex));
    let obstacle = match &urls[..] {
        _ if skips_pause => Obstacle::SkippablePause,
        [url] if acl::is_cluster(url) => Obstacle::ShardPause,
        _ => Obstacle::Pause,
    };
    findings.extend(pause.map(|it| it.with_obstacle(obstacle)));
    if tries_lock {
        // An ordinary acquire would store this client's pause length, and might begin a pause.
        let tester = connect_quietly(&args.server)?;
        ignore_pauses(&tester);
        let expiry = lock::expiry(&args.server);
        findings.extend(lock::examine(&args.server, &tester, &user, expiry));
    }
    // If the server is gone, every further check would time out.
    match command(&mutex, &[b"PING"]) {
        Err(error @ Error::Unavailable { .. }) => {
            findings.push(Finding::remedy("server", format!("it stopped answering: {error}")));
        }
        _ => {
            findings.extend(voters::examine(&args.server, &mutex, &user)?);
            // The last checks would recommend a URL that has just been found wrong.
            if findings.iter().all(|it| it.check != url::CHECK) {
                findings.extend(failover::examine(&args.server, &mutex)?);
            }
            fallback::examine(&mut findings, &mutex, &urls, &user, &settings);
        }
    }
    findings.extend(units::examine(&bare_numbers(&args.server)?));
    // Print only now that the test lock is released, because a broken pipe exits the process.
    report(args, findings)
}

/// Prints the findings, and returns the exit code.
fn report(args: &DoctorArgs, mut findings: Vec<Finding>) -> Result<u8, Failure> {
    for finding in &mut findings {
        finding.text = printable(&finding.text, MAX_FINDING_BYTES);
        finding.note = finding.note.as_ref().map(|note| printable(note, MAX_FINDING_BYTES));
    }
    let needs_remedy = findings.iter().any(|finding| finding.level == Severity::Remedy);
    let mut out = Stdout::new();
    if args.json {
        for finding in &findings {
            let check = finding.check;
            let level = finding.level_name();
            let text = finding.text_with_note();
            JsonRecord::Checked { check, level, text }.write(&mut out)?;
        }
    } else if let Some(width) = terminal_width() {
        write_for_terminal(&mut out, &findings, width)?;
    } else {
        write_for_pipe(&mut out, &findings)?;
        if needs_remedy {
            // The level `remedy` alone does not say that the row is an error.
            print_error(&verdict::of(&findings));
        }
    }
    Ok(if needs_remedy { BUSY } else { 0 })
}

/// Writes one line for each finding and no other, because scripts filter and count them.
fn write_for_pipe(out: &mut dyn Write, findings: &[Finding]) -> io::Result<()> {
    let row = |it: &Finding| vec![it.level_name().into(), it.title().into(), it.text_with_note()];
    wrapped_table(out, &findings.iter().map(row).collect::<Vec<_>>(), usize::MAX)
}

/// Writes the table, its notes, and the verdict.
fn write_for_terminal(out: &mut dyn Write, findings: &[Finding], width: usize) -> io::Result<()> {
    let row = |it: &Finding| vec![it.level_name().into(), it.title().into(), it.text.clone()];
    wrapped_table(out, &findings.iter().map(row).collect::<Vec<_>>(), width)?;
    let note = |it: &Finding| Some(format!("Note on {}: {}.", it.title(), it.note.as_ref()?));
    for paragraph in findings.iter().filter_map(note).chain([verdict::of(findings)]) {
        writeln!(out)?;
        wrapped_table(out, &[vec![paragraph]], width)?;
    }
    Ok(())
}

/// The columns of standard output, if that is a terminal.
fn terminal_width() -> Option<usize> {
    const UNSIZED_TERMINAL_COLUMNS: usize = 80;
    let stdout = io::stdout();
    match terminal_size_of(&stdout) {
        Some((Width(columns), _)) => Some(columns.into()),
        None => stdout.is_terminal().then_some(UNSIZED_TERMINAL_COLUMNS),
    }
}

/// Sends one raw command to the server, or to the first node of a cluster. On a quorum, the next
/// voter stands in for one that is unavailable, because a minority may fail.
fn command(mutex: &RedisMutex, args: &[&[u8]]) -> Result<Value, Error> {
    let voters = mutex.servers_by_voter()?;
    let mut replies = voters.iter().filter_map(|servers| Some(servers.first()?.command(args)));
    let is_answer = |reply: &Result<_, _>| !matches!(reply, Err(Error::Unavailable { .. }));
    let first = replies.next().expect("connecting fails if no voter has a server");
    if is_answer(&first) { first } else { replies.find(is_answer).unwrap_or(first) }
}

fn string_of(reply: &Value) -> Option<String> {
    let Value::Bytes(text) = reply else { return None };
    Some(String::from_utf8_lossy(text).into_owned())
}
