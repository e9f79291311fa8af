//! Prints the findings of `doctor`: as JSON, for a pipe, or for a terminal.

use super::cure::Cure;
use super::finding::{Finding, Kind, Severity};
use super::verdict;
use crate::args::DoctorArgs;
use crate::exit::{BUSY, Failure, print_error};
use crate::tools::json::JsonRecord;
use crate::tools::output::Stdout;
use crate::tools::table::wrapped_table;
use redismutex_core::text::printable;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::io::{self, IsTerminal as _, Write};
use terminal_size::{Width, terminal_size_of};

/// Findings are truncated, because they may quote INFO or CONFIG values of any length.
const MAX_FINDING_BYTES: usize = 1024;

/// The summary that a terminal shows beside the rows.
#[derive(Default)]
pub(super) struct Summary {
    /// How many checks could not be made, and have no row that says so.
    pub(super) unread: usize,
    /// Why no lock is granted.
    pub(super) obstacle: Option<String>,
}

/// Prints the findings, and returns the exit code.
pub(super) fn print(
    args: &DoctorArgs,
    findings: &[Finding],
    summary: &Summary,
) -> Result<u8, Failure> {
    let needs_remedy = findings.iter().any(|finding| finding.level == Severity::Remedy);
    let mut out = Stdout::new();
    if args.json {
        findings.iter().try_for_each(|finding| json(finding).write(&mut out))?;
    } else if let Some(width) = terminal_width() {
        write_for_terminal(&mut out, findings, summary, args.all, width)?;
    } else {
        // One line for each finding and no other, because scripts filter and count them.
        let rows: Vec<_> = findings.iter().map(|it| row(it, text_with_note(it))).collect();
        wrapped_table(&mut out, &rows, usize::MAX)?;
        if needs_remedy {
            // The level `remedy` alone does not say that the row is an error.
            print_error(&verdict::of(findings));
        }
    }
    Ok(if needs_remedy { BUSY } else { 0 })
}

fn json(finding: &Finding) -> JsonRecord {
    JsonRecord::Checked {
        check: finding.check,
        level: finding.level_name(),
        text: text_with_note(finding),
        kind: finding.kind.map(Kind::name),
        requirement: finding.requirement,
        server: finding.servers.first().filter(|_| finding.servers.len() == 1).cloned(),
        cure: finding.cures.iter().flat_map(|it| it.commands.clone()).collect(),
    }
}

fn write_for_terminal(
    out: &mut dyn Write,
    findings: &[Finding],
    summary: &Summary,
    shows_all: bool,
    width: usize,
) -> io::Result<()> {
    let paragraph = |out: &mut dyn Write, text: String| wrapped_table(out, &[vec![text]], width);
    let is_problem = |it: &Finding| it.kind > Some(Kind::Unchecked) || it.level == Severity::Remedy;
    let mut rows: Vec<_> = findings.iter().filter(|it| shows_all || is_problem(it)).collect();
    let verdict = verdict::counting(findings, &rows);
    if !shows_all {
        rows.sort_by_key(|it| Reverse((it.level == Severity::Remedy, it.kind)));
    }
    let cause = summary.obstacle.as_ref().map(|it| format!(": {}", shown(it))).unwrap_or_default();
    paragraph(out, format!("{}{cause}.", verdict::state(findings)))?;
    let gap = if rows.is_empty() { "" } else { "\n" };
    write!(out, "{gap}")?;
    let title_width = rows.iter().map(|it| it.title().len()).max().unwrap_or_default();
    let mut caveats = HashSet::new();
    for finding in &rows {
        let level = format!("{:7}", finding.level_name());
        let title = format!("{:title_width$}", finding.title());
        wrapped_table(out, &[vec![level, title, shown(&finding.sentence())]], width)?;
        // A command is not wrapped, so that it can be pasted.
        for command in finding.cures.iter().flat_map(|it| &it.commands) {
            writeln!(out, "         {command}")?;
        }
        if let Some(caveat) = finding.cures.iter().find_map(Cure::caveat)
            && caveats.insert(caveat)
        {
            writeln!(out, "         {caveat}")?;
        }
    }
    for finding in &rows {
        if let Some(note) = &finding.note {
            writeln!(out)?;
            paragraph(out, format!("Note on {}: {}.", finding.title(), shown(note)))?;
        }
    }
    write!(out, "{gap}")?;
    let passed = findings.iter().filter(|it| it.level == Severity::Ok).count();
    let unchecked =
        summary.unread + findings.iter().filter(|it| it.kind == Some(Kind::Unchecked)).count();
    let rest = if shows_all { "" } else { " --all shows them." };
    paragraph(out, format!("{passed} checks passed, and {unchecked} could not be made.{rest}"))?;
    paragraph(out, verdict)
}

fn row(finding: &Finding, text: String) -> Vec<String> {
    vec![finding.level_name().into(), finding.title().into(), text]
}

fn text_with_note(finding: &Finding) -> String {
    let text = shown(&finding.sentence());
    match &finding.note {
        // The space keeps a URL at the end of the text in a word of its own.
        Some(note) => format!("{text} - {}", shown(note)),
        None => text,
    }
}

fn shown(text: &str) -> String {
    printable(text, MAX_FINDING_BYTES)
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
