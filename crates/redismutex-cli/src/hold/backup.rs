//! A child of the holder that terminates the shells if the holder is killed.
//!
//! The guardian keeps the lock until all children of a killed command have exited, so the lock is
//! not released while the shells work.

use super::shell::{Shell, terminate_all};
use crate::env::HOLD_FOR;
use crate::exit::Failure;
use crate::identity::current_exe;
use crate::signals::Signals;
use std::io::{self, Read as _, Write as _};
use std::process::{Child, Command, Stdio};

pub(super) const BACKUP: &str = "__backup";

/// The holder's handle. Dropping it kills the backup and leaves the shells alone.
pub(super) struct Backup(Child);

impl Backup {
    /// Returns once the backup catches signals.
    pub(super) fn start() -> Result<Self, Failure> {
        let mut command = Command::new(current_exe()?);
        // `Steps` ignores processes that have `HOLD_FOR` set.
        command.arg(BACKUP).env(HOLD_FOR, "");
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        child.stdout.as_mut().map(|out| out.read_exact(&mut [0])).transpose()?;
        Ok(Self(child))
    }

    /// Replaces the shells that the backup would end.
    pub(super) fn watch(&mut self, shells: &[Shell]) {
        let pids: Vec<_> = shells.iter().map(|it| it.process.pid().to_string()).collect();
        // The holder carries on if the backup was killed.
        let _ = self.0.stdin.as_mut().map(|pipe| writeln!(pipe, "{}", pids.join(" ")));
    }
}

impl Drop for Backup {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The backup process. Its standard input ends only if the holder was killed.
pub(super) fn run() -> Result<(), Failure> {
    let _signals = Signals::catch_all()?;
    io::stdout().write_all(b"\n")?;
    let mut shells: Vec<Shell> = Vec::new();
    for line in io::stdin().lines() {
        let mut pids: Vec<i32> = line?.split(' ').filter_map(|pid| pid.parse().ok()).collect();
        shells.retain(|it| pids.contains(&it.process.pid()));
        pids.retain(|pid| shells.iter().all(|it| it.process.pid() != *pid));
        shells.extend(pids.into_iter().filter_map(Shell::of));
    }
    terminate_all(&shells);
    Ok(())
}
