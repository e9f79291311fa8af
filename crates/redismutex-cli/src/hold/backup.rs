//! A child of the holder that terminates the shells if the holder is killed.
//!
//! If the holder is killed, the guardian keeps the lock until this process has exited too. So the
//! lock is not released while the shells are still working.

use super::protocol::BACKUP;
use super::shell::Shell;
use super::terminate::terminate_all;
use crate::env::HOLD_FOR;
use crate::exit::Failure;
use crate::identity::current_exe;
use crate::signals::Signals;
use std::io::{self, Read as _, Write as _};
use std::process::{Child, Command, Stdio};

/// The name in messages of both the backup and the background run, which a user cannot tell apart.
pub(super) const BACKGROUND: &str = "a background process of `hold`";

/// A child process that terminates the shells if its parent is killed. Dropping this kills it.
pub(super) struct BackupProcess(Child);

impl BackupProcess {
    /// Spawns the backup, and waits until it has installed its signal handlers.
    pub(super) fn start() -> Result<Self, Failure> {
        let mut command = Command::new(current_exe()?);
        // `StepFinder` skips processes with `HOLD_FOR`, so this one does not count as a step.
        command.arg(BACKUP).env(HOLD_FOR, "");
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| Failure::cannot_start(BACKGROUND, &error))?;
        child.stdout.as_mut().map(|out| out.read_exact(&mut [0])).transpose()?;
        Ok(Self(child))
    }

    /// Sends the backup a new list of the shells to terminate.
    pub(super) fn watch(&mut self, shells: &[Shell]) {
        let pids: Vec<_> = shells.iter().map(|it| it.process.pid().to_string()).collect();
        // The holder carries on if the backup was killed.
        let _ = self.0.stdin.as_mut().map(|pipe| writeln!(pipe, "{}", pids.join(" ")));
    }
}

impl Drop for BackupProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs `__backup`: reads lists of shell PIDs, and terminates the last list at EOF, which comes
/// only if the holder process was killed.
pub(super) fn run() -> Result<(), Failure> {
    let signals = Signals::catch_all()?;
    io::stdout().write_all(b"\n")?;
    let mut shells: Vec<Shell> = Vec::new();
    for line in io::stdin().lines() {
        let mut pids: Vec<i32> = line?.split(' ').filter_map(|pid| pid.parse().ok()).collect();
        shells.retain(|it| pids.contains(&it.process.pid()));
        pids.retain(|pid| shells.iter().all(|it| it.process.pid() != *pid));
        shells.extend(pids.into_iter().filter_map(Shell::of));
    }
    terminate_all(&shells, &signals, signals.pending());
    Ok(())
}
