//! `redismutex hold`: a lock over several steps of a shell script.
//!
//! `hold` starts an ordinary `run` in the background, with the holder process as its command. The
//! holder prints the variables, which `hold` relays to the shell, and exits when the shell exits.
//!
//! A module imports only from the lines below its own:
//!
//! - `start`, `holder` and `release`: the beginning, the life and the end of a hold.
//! - `attach`: how the holder learns of its shell.
//! - `backup`: the process that stands in for a killed holder.
//! - `terminate`: how the shells' work ends after a loss.
//! - `shell` and `pid_one`: a watched shell, and one that is PID 1.
//! - `steps`, `notice` and `script`: a shell's commands, its notice of a loss, and its code.
//! - `protocol`: the names that the processes share.

mod attach;
mod backup;
mod holder;
mod notice;
mod pid_one;
mod protocol;
pub(crate) mod release;
mod script;
mod shell;
mod start;
mod steps;
mod terminate;

pub(crate) use start::{fail, hold};

use protocol::{ATTACH, BACKUP, HOLDER};

/// Runs `__holder`, `__backup` or `__attach`. Returns `None` for any other subcommand.
pub(crate) fn run_if_invoked() -> Option<u8> {
    let mut args = std::env::args_os().skip(1);
    let subcommand = args.next()?;
    let outcome = if subcommand == ATTACH {
        attach::attach()
    } else if subcommand == BACKUP {
        backup::run()
    } else if subcommand == HOLDER {
        let shell: i32 = args.next()?.to_str()?.parse().ok()?;
        let may_attach = args.next().is_some_and(|arg| arg == ATTACH);
        holder::run(shell, may_attach)
    } else {
        return None;
    };
    Some(outcome.map_or_else(|failure| failure.report(), |()| 0))
}
