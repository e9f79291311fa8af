//! The watcher: the parent of one run of `--password-command`. It is the same executable with a
//! hidden subcommand, and its standard input is a socket to the program.
//!
//! The program cannot be the parent itself. It reaps all its children without keeping their exit
//! status, and after SIGKILL it could not end the command. The watcher reports the status over the
//! socket, and kills the command when the socket closes.

use crate::exit::OTHER;
use crate::process::{Orphans, ProcessTree, fetches, has_procfs, linux};
use crate::signals::{Signals, block_uncommon};
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::{Pid, setsid};
use redismutex::unstable::with_remedy;
use rustix::process::{WaitOptions, wait};
use std::ffi::OsStr;
use std::io::{self, BufRead as _, BufReader};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitStatus, Stdio};

pub(super) const SUBCOMMAND: &str = "__login";

/// Runs `__login LINE`. Returns `None` for any other subcommand.
pub(crate) fn run_if_invoked() -> Option<u8> {
    let mut args = std::env::args_os().skip(1);
    args.next().filter(|subcommand| subcommand == SUBCOMMAND)?;
    let report = match watch(&args.next()?) {
        Ok(Some(status)) => format!("{}\n", status.into_raw()),
        Ok(None) => return Some(OTHER),
        Err(error) => format!("{}\n", with_remedy(&error)),
    };
    Some(rustix::io::write(io::stdin(), report.as_bytes()).map_or(OTHER, |_| 0))
}

/// The command's exit status, or why it could not be started. `None` if the watcher was killed.
pub(super) fn read_report(socket: &UnixStream) -> Option<Result<ExitStatus, String>> {
    let report = BufReader::new(socket).lines().next()?.ok()?;
    Some(report.parse().map(ExitStatus::from_raw).map_err(|_| report))
}

/// Returns `None` if the socket has closed before the command has ended.
fn watch(line: &OsStr) -> io::Result<Option<ExitStatus>> {
    linux::set_name(fetches::NAME);
    // In a new session, a prompt on the terminal fails at once. In a background group it would
    // hang.
    setsid()?;
    linux::become_subreaper();
    let signals = Signals::catch_all().map_err(|failure| io::Error::other(failure.message))?;
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(line).stdin(Stdio::null()).process_group(0);
    // The command must not inherit blocked signals.
    SigSet::empty().thread_set_mask()?;
    let mut shell = command.spawn()?;
    block_uncommon();
    let status = await_exit(&mut shell, &signals);
    kill_remains(&shell);
    status
}

fn await_exit(shell: &mut Child, signals: &Signals) -> io::Result<Option<ExitStatus>> {
    loop {
        // Reading signals consumes the shell's SIGCHLD, so it must come before `try_wait`.
        signals.pending();
        if let Some(status) = shell.try_wait()? {
            return Ok(Some(status));
        }
        // The program writes nothing, so a readable socket is a closed one.
        if signals.wait(Some(io::stdin().as_fd()), None) {
            return Ok(None);
        }
    }
}

/// Kills what is left of the command. Daemons, which have left the session, are spared.
fn kill_remains(shell: &Child) {
    // Some programs, such as `timeout`, leave the group. Without /proc, a search would be slow.
    if has_procfs() {
        ProcessTree::new([], Orphans::Adopted).kill();
    }
    let _ = killpg(Pid::from_raw(shell.id().cast_signed()), Signal::SIGKILL);
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
}
