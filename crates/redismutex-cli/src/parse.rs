//! Parses the command line, and applies the defaults that depend on the server's URL.

use crate::args::{Cli, Command, command_line};
use crate::tools::doctor;
use crate::{exit, hints, hold, server, text};
use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _};

/// Returns the subcommand with its arguments. Exits on a usage error.
pub(crate) fn command() -> Command {
    // Laying out the help texts would delay every command, so only a refused line pays for it.
    let parsed = Cli::command()
        .try_get_matches()
        .or_else(|_| with_requirements(command_line()).try_get_matches())
        .and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, has_default_expiry(&matches))));
    let (cli, has_default_expiry) = parsed.unwrap_or_else(|error| {
        let partial = command_line().ignore_errors(true).try_get_matches();
        let subcommand = partial.as_ref().ok().and_then(ArgMatches::subcommand_name);
        if subcommand == Some("hold") && error.use_stderr() {
            hold::fail(exit::USAGE);
        }
        with_hint(without_hidden_commands(without_echo(error)), subcommand).exit()
    });
    let mut command = cli.into_command();
    if has_default_expiry {
        apply_url_to_expiry(&mut command);
    }
    command
}

/// Ends `doctor --help` with what `doctor` checks, laid out as clap lays out options.
fn with_requirements(parser: clap::Command) -> clap::Command {
    let entry = |(name, description)| format!("  {name}\n          {description}");
    let entries: Vec<_> = doctor::requirements().map(entry).collect();
    let list = format!("Requirements:\n{}", entries.join("\n\n"));
    // `mut_subcommand` would move `doctor` to the end of the list of commands.
    parser.mut_subcommands(|command| match command.get_name() {
        "doctor" => command.after_long_help(list.clone()),
        _ => command,
    })
}

/// Replaces clap's guesses, which go by spelling, with a hint that goes by meaning.
fn with_hint(mut error: clap::Error, subcommand: Option<&str>) -> clap::Error {
    match hints::of_error(&error, subcommand) {
        Some(hint) if error.use_stderr() => {
            error.remove(ContextKind::SuggestedSubcommand);
            error.remove(ContextKind::SuggestedArg);
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
        }
        Some(hint) => exit::print_error(&format!("an option was read as -h: {hint}")),
        None => {}
    }
    error
}

/// Removes the hidden subcommands from clap's guesses, because they are not meant to be typed.
fn without_hidden_commands(mut error: clap::Error) -> clap::Error {
    let kind = ContextKind::SuggestedSubcommand;
    let Some(ContextValue::Strings(mut names)) = error.get(kind).cloned() else { return error };
    let parser = Cli::command();
    names.retain(|name| !parser.find_subcommand(name).is_some_and(clap::Command::is_hide_set));
    if names.is_empty() {
        error.remove(kind);
    } else {
        error.insert(kind, ContextValue::Strings(names));
    }
    error
}

/// Cleans the argument that clap's error quotes, and hints at `--url` if it is a misplaced URL.
fn without_echo(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidSubcommand, ContextKind::InvalidArg, ContextKind::InvalidValue]
    {
        let Some(ContextValue::String(word)) = error.get(kind).cloned() else { continue };
        let shown = text::echo(&word);
        if shown != word {
            // clap's own tip quotes the argument again.
            error.remove(ContextKind::Suggested);
            error.insert(kind, ContextValue::String(shown));
        }
        if text::is_about_server(&word) {
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hints::URL.into()]));
        }
    }
    error
}

fn has_default_expiry(matches: &ArgMatches) -> bool {
    matches.subcommand().is_some_and(|(_, own)| {
        own.try_contains_id("expiry").is_ok()
            && own.value_source("expiry") == Some(ValueSource::DefaultValue)
    })
}

/// Lets the `expiry` or the `longest_lease` of the URL change the default `--expiry`.
fn apply_url_to_expiry(command: &mut Command) {
    let (expiry, server) = match command {
        Command::Run(args) | Command::Lead(args) => (&mut args.expiry, &args.server),
        Command::Once(args) => (&mut args.run.expiry, &args.run.server),
        Command::Hold(args) => (&mut args.expiry, &args.server),
        _ => return,
    };
    *expiry = server::default_expiry(server, *expiry);
}
