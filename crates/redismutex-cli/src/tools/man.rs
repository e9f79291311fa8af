//! `redismutex man`: the manual pages, from the same descriptions as `--help`.

use super::doctor;
use super::output::Stdout;
use crate::args::{Cli, ManArgs, examples};
use crate::exit::{self, Failure, OTHER};
use crate::text::clean;
use clap::{Command, CommandFactory as _};
use clap_mangen::Man;
use std::io::{self, Write};
use std::path::Path;

/// The ENVIRONMENT section.
const VARIABLES: &[(&str, &str)] = &[
    ("REDISMUTEX_URL", "the server, if there is no --url"),
    ("REDIS_URL", "the server, if there is no REDISMUTEX_URL either"),
    (
        "REDISMUTEX_URL_WITHHELD",
        "set for commands and hooks instead of a REDISMUTEX_URL with a password; REDIS_URL then \
         counts only if it names the same server",
    ),
    (
        "REDISMUTEX_AFTER_RESTART",
        "if local, the wait at a server that has just started is 3 seconds on any host; \
         only for development and tests",
    ),
    ("NO_COLOR", "if set, no colours and no live status line"),
    (
        "REDISMUTEX_LOCAL_DIR",
        "the directory of the private server of --local, instead of /tmp/redismutex-UID",
    ),
];

pub(crate) fn run(args: &ManArgs) -> Result<u8, Failure> {
    let root = root();
    if let Some(dir) = &args.dir {
        let failed = |path: &Path, error| {
            Failure::new(OTHER, format!("{}: {error}", clean(&path.to_string_lossy())))
        };
        std::fs::create_dir_all(dir).map_err(|error| failed(dir, error))?;
        for command in std::iter::once(&root).chain(visible_subcommands(&root)) {
            let file = dir.join(format!("{}.1", name(command)));
            std::fs::write(&file, page(command)?).map_err(|error| failed(&file, error))?;
        }
        return Ok(0);
    }
    let command = match &args.command {
        None => &root,
        Some(wanted) => visible_subcommands(&root)
            .find(|command| command.get_name() == wanted)
            .ok_or_else(|| Failure::usage(format!("there is no command `{}`", clean(wanted))))?,
    };
    let mut out = Stdout::new();
    out.write_all(&page(command)?)?;
    out.flush()?;
    Ok(0)
}

fn root() -> Command {
    // clap's `help` subcommand gets no page.
    let mut command = Cli::command().disable_help_subcommand(true);
    command.build();
    command
}

fn visible_subcommands(root: &Command) -> impl Iterator<Item = &Command> {
    root.get_subcommands().filter(|command| !command.is_hide_set())
}

/// The name of the page, in the style of git: `redismutex`, `redismutex-run` and so on.
fn name(command: &Command) -> String {
    command.get_display_name().unwrap_or_else(|| command.get_name()).to_owned()
}

fn page(command: &Command) -> io::Result<Vec<u8>> {
    let mut page = Vec::new();
    let man = Man::new(command.clone().after_help("").after_long_help(""))
        .title(name(command).to_uppercase())
        .source(concat!("redismutex ", env!("CARGO_PKG_VERSION")))
        .manual("User Commands");
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if command.has_subcommands() {
        man.render_subcommands_section(&mut page)?;
    }
    if command.get_name() == "doctor" {
        section(&mut page, "REQUIREMENTS", &Vec::from_iter(doctor::requirements()))?;
    }
    section(&mut page, "EXAMPLES", examples::of(command.get_name()))?;
    section(&mut page, "EXIT STATUS", exit::TABLE)?;
    section(&mut page, "ENVIRONMENT", VARIABLES)?;
    Ok(page)
}

fn section(page: &mut Vec<u8>, title: &str, rows: &[(&str, impl AsRef<str>)]) -> io::Result<()> {
    writeln!(page, ".SH \"{title}\"")?;
    for (name, meaning) in rows {
        writeln!(page, ".TP\n\\fB{}\\fR\n{}", roff(name), roff(meaning.as_ref()))?;
    }
    Ok(())
}

/// Escapes backslashes and dashes, as roff prints a bare dash as a hyphen.
fn roff(text: &str) -> String {
    text.replace('\\', "\\e").replace('-', "\\-")
}
