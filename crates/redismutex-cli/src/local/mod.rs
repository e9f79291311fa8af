//! `redismutex local` and `--local`: start and stop a private Redis server for this user.

mod start;

pub(crate) use start::{close_inherited, run_if_invoked};

use crate::args::{Command, LocalAction, LocalArgs};
use crate::exit::{BUSY, Failure, OTHER, UNAVAILABLE};
use crate::report::warn;
use crate::text;
use redismutex::unstable::local::{Error, Frontend, Launch, LocalServer, StopOutcome};
use std::io::{self, IsTerminal as _, Write as _};
use std::sync::OnceLock;

const MAX_LISTED_LOCKS: usize = 3;

/// Set once for the process, because any use of the server's options may start the server.
static WARNING_STYLE: OnceLock<WarningStyle> = OnceLock::new();

#[derive(Clone, Copy, Default)]
struct WarningStyle {
    is_quiet: bool,
    is_json: bool,
}

/// Tells the library how this program launches the private server, and how a user stops it.
struct CliFrontend;

impl Frontend for CliFrontend {
    const FORCE_STOP: &str = "redismutex local stop --force";

    fn launch(&self, launch: &Launch<'_>) -> io::Result<bool> {
        start::launch(launch)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Directory(_) | Error::Io(_) => Self::new(OTHER, error.to_string()),
            Error::NoProgram => {
                Self::new(UNAVAILABLE, format!("{error}, or name a server with --url"))
            }
            Error::Unavailable(message) => Self::new(UNAVAILABLE, message),
        }
    }
}

/// Makes [`ensure`] follow the command's `--quiet` and `--json`.
pub(crate) fn set_warning_style(command: &Command) {
    let style = WarningStyle { is_quiet: command.is_quiet(), is_json: command.has_json_errors() };
    let _ = WARNING_STYLE.set(style);
}

/// Starts the private server unless it is running, and returns its URL.
pub(crate) fn ensure() -> Result<String, Failure> {
    let server = LocalServer::open(CliFrontend)?;
    let style = WARNING_STYLE.get().copied().unwrap_or_default();
    let start_warning = server.ensure_running()?;
    if let Some(warning) = start_warning
        && !style.is_quiet
    {
        warn(&warning, style.is_json);
    }
    Ok(server.url())
}

pub(crate) fn run(args: &LocalArgs) -> Result<u8, Failure> {
    let server = LocalServer::open(CliFrontend)?;
    let url = match args.action {
        LocalAction::Start => ensure()?,
        LocalAction::Status if server.is_ready() => server.url(),
        LocalAction::Status => {
            let message = "no private server runs: `redismutex local start` starts it";
            return Err(Failure::new(BUSY, message));
        }
        LocalAction::Stop => {
            if let StopOutcome::InUse(held) = server.stop(args.force)? {
                if !confirm_stop(&held)? {
                    return Ok(BUSY);
                }
                server.stop(true)?;
            }
            return Ok(0);
        }
    };
    let _ = writeln!(io::stdout(), "{url}");
    Ok(0)
}

/// Asks on the terminal whether to stop the server although locks are held.
fn confirm_stop(held: &[String]) -> Result<bool, Failure> {
    let names = text::clean(&held[..held.len().min(MAX_LISTED_LOCKS)].join(", "));
    let more = if held.len() > MAX_LISTED_LOCKS { ", \u{2026}" } else { "" };
    let usage = format!("the private server is in use, locks held: {} ({names}{more})", held.len());
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(format!("{usage}; to stop it anyway, pass --force")));
    }
    let _ = write!(io::stderr(), "{usage}. Stop it, so that others can get them? [y/N] ");
    let mut answer = String::new();
    let _ = io::stdin().read_line(&mut answer);
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}
