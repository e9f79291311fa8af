//! Makes `docs/reference/cli.md` from `--help`, and checks that the committed page is current.

#![cfg(feature = "top")]

use crate::support::call;
use std::collections::BTreeMap;
use std::path::Path;

const HEAD: &str = "# Command line reference

<!-- Do not edit. This page is made from `--help`, as CONTRIBUTING.md describes. -->

This page has the help of every command, with all options. If you are new to the command line, begin
with [the guide](../guides/command-line.md). The [exit codes](errors.md#exit-codes) are listed with
the errors. `KEY` and `CMD` mean the same in every command, and are described under [`run`](#run).";

/// The heading of the options that come before or after any command that uses a server.
const SERVER: &str = "Server";

/// A command, an option or an exit code, with its description.
type Row = (String, String);

/// The parts of one command's `--help`.
#[derive(Default)]
struct Help {
    /// The summary, and then the description.
    paragraphs: Vec<String>,
    /// The usage and the examples.
    code: Vec<String>,
    /// The rows under each heading, such as `Options`.
    lists: Vec<(String, Vec<Row>)>,
}

impl Help {
    fn of(args: &[&str]) -> Self {
        let mut help = Self::default();
        for block in call("", args).code(0).stdout.trim_end().split("\n\n") {
            let (first, rest) = block.split_once('\n').unwrap_or((block, ""));
            if first.starts_with("Usage: ") || first == "Examples:" {
                help.code.push(block.to_owned());
            } else if let Some(title) = first.strip_suffix(':')
                && rest.starts_with(' ')
                && !title.starts_with(' ')
            {
                help.lists.push((title.to_owned(), Vec::new()));
                help.add_rows(rest);
            } else if first.starts_with(' ') {
                help.add_rows(block);
            } else {
                help.paragraphs.push(block.to_owned());
            }
        }
        help
    }

    fn add_rows(&mut self, lines: &str) {
        // clap indents a name by at most six columns, and the lines of its description further.
        const DESCRIPTION: &str = "       ";
        let (_, rows) = self.lists.last_mut().unwrap();
        for line in lines.lines().filter(|line| !line.trim().is_empty()) {
            if !line.starts_with(DESCRIPTION) {
                let (name, text) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
                rows.push((name.to_owned(), text.trim().to_owned()));
                continue;
            }
            let (_, text) = rows.last_mut().unwrap();
            match line.trim().strip_prefix("- ").and_then(|value| value.split_once(':')) {
                Some((value, meaning)) => *text += &format!("\n`{value}`: {}", meaning.trim()),
                None if line.trim() == "Possible values:" => *text += ".",
                None => *text = format!("{text} {}", line.trim()).trim_start().to_owned(),
            }
        }
    }

    fn list(&self, title: &str) -> &[Row] {
        self.lists.iter().find(|(name, _)| name == title).map_or(&[], |(_, rows)| rows)
    }
}

/// The words of `text` as Markdown. Options become code, and the paths of documents links.
fn words(text: &str) -> Vec<String> {
    let mut is_code = false;
    let marked = |word: &str| {
        let was_code = is_code;
        is_code ^= word.matches('`').count() % 2 == 1;
        let (name, end) = word.split_at(word.trim_end_matches(['.', ',', ':', ';', ']']).len());
        match name.strip_prefix("docs/") {
            _ if was_code || word.contains('`') => word.to_owned(),
            Some(page) => format!("[{}](../{page}){end}", page.rsplit('/').next().unwrap()),
            None if name.starts_with('-') || name.contains("://") => format!("`{name}`{end}"),
            None => word.replace('*', "\\*").replace('<', "&lt;"),
        }
    };
    text.split_whitespace().map(marked).collect()
}

fn paragraph(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in words(text) {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < 100 => *line += &format!(" {word}"),
            _ => lines.push(word),
        }
    }
    lines.join("\n")
}

fn table(title: &str, rows: &[Row], name: impl Fn(&str) -> String) -> String {
    let row = |(first, text): &Row| {
        let lines: Vec<String> = text.lines().map(|line| words(line).join(" ")).collect();
        format!("\n| {} | {} |", name(first), lines.join("<br>").replace('|', "\\|"))
    };
    let rows: String = rows.iter().map(row).collect();
    let column = if title == SERVER { "option" } else { title.trim_end_matches('s') };
    format!("| {} | meaning |\n|---|---|{rows}", column.to_lowercase())
}

fn code(name: &str) -> String {
    format!("`{name}`")
}

/// The section of one command. An option that `described` has already is only named.
fn section(command: &str, described: &mut BTreeMap<Row, String>) -> Vec<String> {
    let help = Help::of(&[command, "--help"]);
    let (summary, description) = help.paragraphs.split_first().unwrap();
    let (purpose, details) = description.split_at(description.len().min(1));
    let mut blocks = vec![format!("## `{command}`"), paragraph(&format!("{summary}."))];
    blocks.push(format!("```text\n{}\n```", help.code.join("\n\n")));
    blocks.extend(purpose.iter().map(|text| paragraph(text)));
    let mut elsewhere: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (title, rows) in help.lists.iter().filter(|(title, _)| title != "Exit codes") {
        let mut own = Vec::new();
        for row in rows.iter().filter(|(name, _)| name != "-h, --help") {
            let option = row.0.split(' ').find(|word| word.starts_with("--"));
            match (option, described.get(row)) {
                (Some(option), Some(place)) if title == SERVER || rows.len() > 3 => {
                    elsewhere.entry(place.clone()).or_default().push(code(option));
                }
                (None, Some(_)) if ["<KEY>", "[CMD]..."].contains(&&*row.0) => {}
                _ => own.push(row.clone()),
            }
        }
        for row in &own {
            described.entry(row.clone()).or_insert(format!("[`{command}`](#{command})"));
        }
        blocks.extend((!own.is_empty()).then(|| table(title, &own, code)));
    }
    let others = elsewhere.iter().map(|(place, options)| match place.as_str() {
        SERVER => "It takes the [server options](#server-options).".to_owned(),
        _ => format!("These options are as for {place}: {}.", options.join(", ")),
    });
    blocks.extend(others.map(|text| paragraph(&text)));
    blocks.extend(details.iter().map(|text| paragraph(text)));
    blocks
}

fn page() -> String {
    let whole = Help::of(&["--help"]);
    let commands: Vec<Row> =
        whole.list("Commands").iter().filter(|(name, _)| name != "help").cloned().collect();
    let mut blocks = vec![HEAD.to_owned(), format!("```text\n{}\n```", whole.code.join("\n\n"))];
    blocks.extend(whole.paragraphs[1..].iter().map(|text| paragraph(text)));
    blocks.push(table("Commands", &commands, |name| format!("[`{name}`](#{name})")));
    let server = whole.list(SERVER);
    let mut described = server.iter().map(|row| (row.clone(), SERVER.to_owned())).collect();
    blocks.extend(commands.iter().flat_map(|(name, _)| section(name, &mut described)));
    for (heading, title) in [("Server options", SERVER), ("Other options", "Options")] {
        blocks.extend([format!("## {heading}"), table(title, whole.list(title), code)]);
    }
    blocks.join("\n\n") + "\n"
}

/// Set UPDATE=1 to write the page anew.
#[test]
fn page_equals_the_help() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/cli.md");
    let page = page();
    if std::env::var_os("UPDATE").is_some_and(|update| update == "1") {
        std::fs::write(&file, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(file).unwrap() == page;
    assert!(is_current, "docs/reference/cli.md is out of date; to write it: UPDATE=1");
}

#[test]
fn page_has_every_option_of_the_help() {
    let page = page();
    for command in crate::help::COMMANDS {
        let (_, section) = page.split_once(&format!("\n## `{command}`\n")).unwrap();
        let (_, server) = page.split_once("\n## Server options\n").unwrap();
        let text = section.split("\n## ").next().unwrap().to_owned() + server;
        let help = call("", &[command, "--help"]).stdout;
        let rows = help.lines().filter(|line| line.trim_start().starts_with('-'));
        for option in rows.filter_map(|row| row.split(' ').find(|word| word.starts_with("--"))) {
            let option = option.split(['[', '.', ',']).next().unwrap();
            assert!(text.contains(option), "{command} lacks {option}");
        }
    }
}
