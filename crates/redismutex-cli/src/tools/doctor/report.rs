//! Prints the rows of `doctor`, the worst first: as JSON, for a pipe, or for a terminal.

use super::cure::Cure;
use super::finding::{Kind, Level, Row, distinct};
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
const IF_STUCK: &str = " If one is stuck, `redismutex ls` shows who holds it.";

/// A row, with the advice that is printed for it.
struct Entry<'a> {
    row: &'a Row,
    hint: Option<String>,
    cures: Vec<&'a Cure>,
}

/// Prints the rows, and returns the exit code. `objection` gives the hint that takes the place of a
/// row's advice.
pub(super) fn print(
    args: &DoctorArgs,
    rows: &[Row],
    objection: impl Fn(&Row) -> Option<String>,
) -> Result<u8, Failure> {
    let mut rows: Vec<_> = rows.iter().collect();
    rows.sort_by_key(|row| Reverse(row.kind()));
    let entries = entries(&rows, objection);
    let needs_remedy = verdict::worst(&rows).level() == Level::Remedy;
    let mut out = Stdout::new();
    if args.json {
        entries.iter().try_for_each(|entry| entry.json().write(&mut out))?;
    } else if let Some(width) = terminal_width() {
        write_for_terminal(&mut out, &entries, args.all, width)?;
    } else {
        // One line for each row and no other, because scripts filter and count them.
        let cells = |it: &Entry<'_>| vec![it.level().into(), it.row.title().into(), it.line()];
        wrapped_table(&mut out, &entries.iter().map(cells).collect::<Vec<_>>(), usize::MAX)?;
        if needs_remedy {
            // The level `remedy` alone does not say that the row is an error.
            print_error(&verdict::of(&rows));
        }
    }
    Ok(if needs_remedy { BUSY } else { 0 })
}

/// A cure that mends several rows stands only in the first.
fn entries<'a>(rows: &[&'a Row], objection: impl Fn(&Row) -> Option<String>) -> Vec<Entry<'a>> {
    let mut printed = Vec::new();
    let entry = |row: &&'a Row| {
        if let Some(objection) = objection(row) {
            return Entry { row, hint: Some(objection), cures: Vec::new() };
        }
        let cures: Vec<_> = row.cures.iter().filter(|it| !printed.contains(it)).collect();
        printed.extend(&cures);
        Entry { row, hint: row.finding.hint.clone(), cures }
    };
    rows.iter().map(entry).collect()
}

impl Entry<'_> {
    fn level(&self) -> &'static str {
        self.row.kind().level().name()
    }

    fn commands(&self) -> impl Iterator<Item = &String> {
        self.cures.iter().flat_map(|cure| &cure.commands)
    }

    fn subject(&self) -> String {
        self.row.subject.as_ref().map(|it| format!("{}: ", shown(it))).unwrap_or_default()
    }

    /// The text with its subject and its hint.
    fn sentence(&self) -> String {
        let hint =
            self.hint.as_ref().map(|it| format!("; hint: {}", shown(it))).unwrap_or_default();
        format!("{}{}{hint}", self.subject(), shown(&self.row.finding.text))
    }

    /// The sentence, for a reader who does not see the commands. A URL or a rule is never cut.
    fn sentence_with_cure(&self) -> String {
        match self.cures.iter().find_map(|cure| cure.statement.as_ref()) {
            Some(statement) => format!("{}: {}", self.sentence(), printable(statement, usize::MAX)),
            None => self.sentence(),
        }
    }

    fn note(&self) -> Option<String> {
        let notes = &self.row.finding.notes;
        (!notes.is_empty()).then(|| shown(&notes.join("; ")))
    }

    fn line(&self) -> String {
        match self.note() {
            // The space keeps a URL at the end of the text in a word of its own.
            Some(note) => format!("{} - {note}", self.sentence_with_cure()),
            None => self.sentence_with_cure(),
        }
    }

    fn json(&self) -> JsonRecord {
        let Row { check, requirement, servers, .. } = self.row;
        JsonRecord::Checked {
            check,
            level: self.level(),
            text: self.line(),
            kind: self.row.kind().name(),
            requirement: *requirement,
            server: if let [only] = &servers[..] { Some(only.clone()) } else { None },
            cure: self.commands().cloned().collect(),
        }
    }
}

fn write_for_terminal(
    out: &mut dyn Write,
    entries: &[Entry<'_>],
    shows_all: bool,
    width: usize,
) -> io::Result<()> {
    let paragraph = |out: &mut dyn Write, text: String| wrapped_table(out, &[vec![text]], width);
    let is_shown = |kind: Kind| shows_all || kind.is_problem() || kind == Kind::RemainingRisk;
    let shown: Vec<_> = entries.iter().filter(|it| is_shown(it.row.kind())).collect();
    let rows: Vec<_> = shown.iter().map(|it| it.row).collect();
    let worst = verdict::worst(&rows);
    let if_stuck = if matches!(worst, Kind::Blocks(_)) { "" } else { IF_STUCK };
    paragraph(out, format!("{}.{if_stuck}", verdict::state(worst)))?;
    let gap = if shown.is_empty() { "" } else { "\n" };
    write!(out, "{gap}")?;
    write_table(out, &shown, width)?;
    let note = |it: &&Entry<'_>| {
        Some(format!("Note on {}: {}{}.", it.row.title(), it.subject(), it.note()?))
    };
    for note in distinct(shown.iter().filter_map(note)) {
        writeln!(out)?;
        paragraph(out, note)?;
    }
    write!(out, "{gap}")?;
    let passed = entries.iter().filter(|it| it.row.kind().level() == Level::Ok).count();
    let unchecked = entries.iter().filter(|it| it.row.kind() == Kind::Unchecked).count();
    let rest = if shows_all { "" } else { " --all shows them." };
    paragraph(out, format!("{passed} checks passed, and {unchecked} could not be made.{rest}"))?;
    paragraph(out, verdict::of(&rows))
}

fn write_table(out: &mut dyn Write, entries: &[&Entry<'_>], width: usize) -> io::Result<()> {
    let title_width = entries.iter().map(|it| it.row.title().len()).max().unwrap_or_default();
    let mut caveats = HashSet::new();
    for entry in entries {
        let level = format!("{:7}", entry.level());
        let title = format!("{:title_width$}", entry.row.title());
        let has_commands = entry.commands().next().is_some();
        let text = if has_commands { entry.sentence() } else { entry.sentence_with_cure() };
        wrapped_table(out, &[vec![level, title, text]], width)?;
        // A command is not wrapped, so that it can be pasted.
        for command in entry.commands() {
            writeln!(out, "         {command}")?;
        }
        if let Some(caveat) = entry.cures.iter().find_map(|cure| cure.caveat())
            && caveats.insert(caveat)
        {
            writeln!(out, "         {caveat}")?;
        }
    }
    Ok(())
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
