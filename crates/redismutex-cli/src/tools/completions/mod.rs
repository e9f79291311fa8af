//! `redismutex completions SHELL`: clap's completion script, extended to complete lock keys.

use super::output::Stdout;
use super::scan::servers;
use crate::args::{CompletionsArgs, KeysArgs, ServerArgs, command_line};
use crate::exit::{Failure, UNAVAILABLE};
use crate::server::connect_quietly;
use crate::text::is_terminal_control;
use clap_complete::Shell;
use std::io::Write as _;
use std::sync::mpsc::channel;
use std::time::Duration;

/// How long to wait for the keys. The timeout is short, because the user has just pressed TAB.
const TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn run(args: &CompletionsArgs) -> Result<u8, Failure> {
    // Generate into a buffer, because `generate` panics on a broken pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command_line(), "redismutex", &mut script);
    let mut out = Stdout::new();
    out.write_all(with_keys(args.shell, &String::from_utf8_lossy(&script)).as_bytes())?;
    out.flush()?;
    Ok(0)
}

/// Adds the completion of keys, which queries the server, to the generated script.
fn with_keys(shell: Shell, script: &str) -> String {
    match shell {
        Shell::Bash => format!("{script}{}", include_str!("keys.bash")),
        Shell::Fish => format!("{script}{}", include_str!("keys.fish")),
        Shell::Zsh => {
            let asks_keys = |line: &str| match line.strip_suffix(":_default' \\") {
                Some(start) if line.starts_with("':key") => format!("{start}:_redismutex_keys' \\"),
                Some(_) if line.starts_with("'*::command") => "'*::: :_normal' \\".to_owned(),
                _ => line.to_owned(),
            };
            let lines: Vec<String> = script.lines().map(asks_keys).collect();
            // Our function goes right after the `#compdef` line, so it is defined before its use.
            let (head, rest) = lines.split_at(1);
            format!("{}\n{}{}\n", head.concat(), include_str!("keys.zsh"), rest.join("\n"))
        }
        _ => script.to_owned(),
    }
}

/// Prints one key per line, leaving out keys that contain control characters.
pub(crate) fn keys(args: &KeysArgs) -> Result<u8, Failure> {
    let (sender, answer) = channel();
    let server = args.server.clone();
    super::spawn("keys", move || drop(sender.send(granted(&server))))?;
    let silent = |_| Failure::new(UNAVAILABLE, "the server does not answer in time");
    let mut keys = answer.recv_timeout(TIMEOUT).map_err(silent)??;
    keys.sort_unstable();
    // The servers of a quorum have the same keys.
    keys.dedup();
    let mut out = Stdout::new();
    for key in keys.iter().filter(|key| !String::from_utf8_lossy(key).contains(is_terminal_control))
    {
        out.write_all(key)?;
        out.write_all(b"\n")?;
    }
    out.flush()?;
    Ok(0)
}

fn granted(server: &ServerArgs) -> Result<Vec<Vec<u8>>, Failure> {
    let mut keys = Vec::new();
    for mut server in servers(&connect_quietly(server)?)?.into_iter().flatten() {
        keys.extend(server.in_use()?);
    }
    Ok(keys)
}
