//! The top-level parser. Server options may come before or after the subcommand.

use super::{Command, ServerArgs, examples, summaries};
use crate::exit;
use clap::{CommandFactory as _, Parser};

/// Run any program under a lock on Redis or Valkey, and inspect locks.
///
/// The lock has a TTL, and is renewed while the program runs. Waiters get the lock in order of
/// arrival. If the lock is lost, the program gets TERM before another client can acquire it.
#[derive(Parser)]
#[command(name = "redismutex", version, after_help = exit::table(), max_term_width = 100)]
pub(crate) struct Cli {
    #[command(flatten)]
    server: ServerArgs,
    #[command(subcommand)]
    command: Command,
}

impl Cli {
    /// Merges the server options given before the subcommand into the subcommand's own.
    pub(crate) fn into_command(self) -> Command {
        let Self { server, mut command } = self;
        let own = match &mut command {
            Command::Run(args) | Command::Lead(args) => &mut args.server,
            Command::Once(args) => &mut args.run.server,
            Command::Hold(args) => &mut args.server,
            Command::Ls(args) => &mut args.server,
            Command::Inspect(args) => &mut args.server,
            Command::Wait(args) => &mut args.server,
            Command::Release(args) => &mut args.server,
            Command::Pause(args) => &mut args.server,
            Command::Doctor(args) => &mut args.server,
            #[cfg(feature = "top")]
            Command::Top(args) => &mut args.server,
            Command::Exporter(args) => &mut args.server,
            Command::Keys(args) => &mut args.server,
            Command::Local(_) | Command::Completions(_) | Command::Man(_) => return command,
            #[cfg(feature = "pictures")]
            Command::Pictures(_) => return command,
        };
        own.fill_from(server);
        command
    }
}

/// `before-help` has the examples and, with `--help`, the description after its first paragraph.
const HELP_LAYOUT: &str =
    "{about}\n\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}";

/// The clap parser, with the usage and the examples on the first screen of each help, and with
/// the summaries for `-h`.
pub(crate) fn command_line() -> clap::Command {
    let with_examples = |command: clap::Command| {
        let description = command.get_long_about().map(ToString::to_string).unwrap_or_default();
        let examples = examples::help(command.get_name());
        let examples = examples.trim_end();
        let command = command.help_template(HELP_LAYOUT).before_help(examples.to_owned());
        match description.split_once("\n\n") {
            Some((_, rest)) => {
                command.long_about(None).before_long_help(format!("{examples}\n\n{rest}"))
            }
            None => command,
        }
    };
    let whole = with_examples(Cli::command());
    whole.mut_subcommands(|command| match examples::of(command.get_name()) {
        [] => command,
        _ => summaries::apply(with_examples(command)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(words: &[&str]) -> Command {
        Cli::try_parse_from([&["redismutex"], words].concat()).unwrap().into_command()
    }

    #[test]
    fn the_parser_agrees_with_itself() {
        command_line().debug_assert();
    }

    #[test]
    fn the_server_is_named_before_or_after_the_command() {
        for words in [["--url", "redis://h", "ls"], ["ls", "--url", "redis://h"]] {
            let Command::Ls(args) = read(&words) else { panic!("{words:?}") };
            assert_eq!(args.server.url, ["redis://h"]);
        }
        let both =
            ["--url", "redis://a", "run", "--url", "redis://b", "k", "--", "x", "--url", "c"];
        let Command::Run(args) = read(&both) else { panic!() };
        assert_eq!(args.server.url, ["redis://b"]);
        assert_eq!(args.command.len(), 3);
    }

    #[test]
    fn every_command_has_examples_that_are_understood() {
        for command in command_line().get_subcommands().filter(|command| !command.is_hide_set()) {
            let examples = examples::of(command.get_name());
            assert!(!examples.is_empty(), "{} has none", command.get_name());
            for (line, _) in examples {
                let line = line.split(" | ").next().unwrap();
                // Every other piece stands in quotes.
                let words = line.split('\'').enumerate().flat_map(|(at, piece)| match at % 2 {
                    0 => piece.split_whitespace().collect(),
                    _ => vec![piece],
                });
                let read = command_line().try_get_matches_from(words);
                assert!(read.is_ok(), "{line}: {}", read.unwrap_err());
            }
        }
    }
}
