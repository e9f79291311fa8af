//! Warns of a container's client as the command: it cannot pass KILL on to its container.
//!
//! Only the words of the command are read, so a client inside a script goes unnoticed.

use crate::args::{OnLost, RunArgs};
use std::mem::take;

const CLIENTS: [&str; 7] =
    ["docker", "docker-compose", "kubectl", "nerdctl", "podman", "podman-compose", "podman-remote"];
/// These run the job in a container. The others, such as `pull` or `apply`, are the job themselves.
const CONTAINER_SUBCOMMANDS: [&str; 5] = ["attach", "exec", "run", "start", "up"];
/// The programs and shell keywords that run the command after their own options.
const LAUNCHERS: [&str; 19] = [
    "sudo", "doas", "pkexec", "runuser", "env", "nice", "ionice", "nohup", "setsid", "stdbuf",
    "time", "timeout", "exec", "if", "then", "else", "while", "do", "{",
];
/// The launchers' options whose value could be mistaken for the command.
const OPTIONS_WITH_NAME: [&str; 9] =
    ["-u", "--user", "--unset", "-g", "--group", "-C", "--chdir", "-s", "--signal"];
/// The programs that take a shell line after `-c`.
const SHELLS: [&str; 7] = ["sh", "ash", "bash", "dash", "zsh", "su", "sg"];

pub(crate) fn warning(args: &RunArgs) -> Option<String> {
    if args.quiet || args.on_lost() != OnLost::Kill {
        return None;
    }
    let words: Vec<_> = args.command.iter().map(|it| it.to_string_lossy().into_owned()).collect();
    let client = match &args.shell_command {
        Some(line) => client_in_line(&line.to_string_lossy())?,
        None => client_in_command(&words)?,
    };
    Some(format!(
        "if the lock is lost, --on-lost kill ends only the {client} client, and its container runs \
         on beside the next holder: run redismutex inside the container"
    ))
}

fn client_in_line(line: &str) -> Option<&'static str> {
    split_commands(line).iter().find_map(|words| client_in_command(words))
}

fn client_in_command(words: &[String]) -> Option<&'static str> {
    let mut words = words.iter().map(String::as_str);
    let program = take_program(&mut words)?;
    if SHELLS.contains(&program) {
        // `-c` may be grouped with other letters, as in `-ec`.
        words.find(|it| it.starts_with('-') && !it.starts_with("--") && it.contains('c'))?;
        return client_in_line(words.next()?);
    }
    let client = CLIENTS.into_iter().find(|client| *client == program)?;
    words.any(|word| CONTAINER_SUBCOMMANDS.contains(&word)).then_some(client)
}

/// Skips launchers and their arguments, and returns the file name of the program behind them.
fn take_program<'a>(words: &mut impl Iterator<Item = &'a str>) -> Option<&'a str> {
    loop {
        let word = words.next()?;
        let name = word.rsplit('/').next()?;
        let is_number = word.starts_with(|first: char| first.is_ascii_digit());
        let is_argument = is_number || word.starts_with('-') || word.contains('=');
        if OPTIONS_WITH_NAME.contains(&word) {
            words.next();
        } else if !is_argument && !LAUNCHERS.contains(&name) {
            return Some(name);
        }
    }
}

/// The words of each simple command in a shell line, without their quotes. Nothing is expanded.
fn split_commands(line: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut characters = line.chars().chain(['\n']);
    while let Some(character) = characters.next() {
        let ends_command = ";&|()\n".contains(character);
        match (quote, character) {
            (Some(open), _) if character == open => quote = None,
            (None | Some('"'), '\\') => word.extend(characters.next().filter(|it| *it != '\n')),
            (None, '\'' | '"') => quote = Some(character),
            (None, '#') if word.is_empty() => {
                characters.find(|it| *it == '\n');
                commands.push(take(&mut words));
            }
            (None, _) if ends_command || character.is_ascii_whitespace() => {
                if !word.is_empty() {
                    words.push(take(&mut word));
                }
                if ends_command {
                    commands.push(take(&mut words));
                }
            }
            _ => word.push(character),
        }
    }
    commands
}
