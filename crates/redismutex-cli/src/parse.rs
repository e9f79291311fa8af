//! Parses the command line, and applies the defaults that depend on the server's URL.

use crate::args::{Cli, Command, command_line};
use crate::{exit, hold, server};
use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{ArgMatches, FromArgMatches as _};

/// Returns the subcommand with its arguments. Exits on a usage error.
pub(crate) fn command() -> Command {
    let parsed = command_line()
        .try_get_matches()
        .and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, has_default_expiry(&matches))));
    let (cli, has_default_expiry) = parsed.unwrap_or_else(|error| {
        let partial = command_line().ignore_errors(true).try_get_matches();
        let is_hold = partial.is_ok_and(|it| it.subcommand_name() == Some("hold"));
        if is_hold && error.use_stderr() {
            hold::fail(exit::USAGE);
        }
        without_passwords(error).exit()
    });
    let mut command = cli.into_command();
    if has_default_expiry {
        shorten_expiry(&mut command);
    }
    command
}

/// Hides passwords in clap's error, which quotes the offending argument: maybe a misplaced URL.
fn without_passwords(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidSubcommand, ContextKind::InvalidArg, ContextKind::InvalidValue]
    {
        if let Some(ContextValue::String(text)) = error.get(kind)
            && (text.contains(':') && text.contains('@')
                || text.to_lowercase().contains("password="))
        {
            error.insert(kind, ContextValue::String("(hidden: it may hold a password)".into()));
            error.remove(ContextKind::Suggested);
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

/// Caps the default `--expiry` at the `longest_lease` of the URL.
fn shorten_expiry(command: &mut Command) {
    let (expiry, server) = match command {
        Command::Run(args) | Command::Lead(args) => (&mut args.expiry, &args.server),
        Command::Once(args) => (&mut args.run.expiry, &args.run.server),
        Command::Hold(args) => (&mut args.expiry, &args.server),
        _ => return,
    };
    *expiry = server::allowed(server, *expiry);
}
