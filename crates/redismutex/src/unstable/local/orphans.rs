//! Servers that run but cannot be reached, for example because their socket was deleted.
//!
//! Their connected clients still hold locks, and a new server would grant the same locks again.

use super::{Error, Frontend, poll_until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// How long to wait for a server that is shutting down: it removes its socket before it exits.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);

/// Fails if a server process still runs in `directory`.
pub(super) fn refuse<F: Frontend>(frontend: &F, directory: &Path) -> Result<(), Error> {
    let mut pids = Vec::new();
    let is_gone = || {
        pids = server_pids(directory);
        pids.is_empty()
    };
    if poll_until(frontend, EXIT_TIMEOUT, is_gone)? {
        return Ok(());
    }
    Err(Error::Unavailable(format!(
        "the private server runs (process {}), but does not answer in {}: locks may be held there. \
         When they are no longer needed, end it: {}",
        pids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
        directory.display(),
        F::FORCE_STOP
    )))
}

/// Returns whether there was a server. Uses `SIGKILL`, which also ends a suspended process.
pub(super) fn kill_all(directory: &Path) -> bool {
    let pids = server_pids(directory);
    for pid in &pids {
        let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
    }
    !pids.is_empty()
}

/// The servers whose working directory is `directory`, or a deleted directory of that name.
#[must_use]
pub fn server_pids(directory: &Path) -> Vec<i32> {
    let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
    let mut deleted = OsString::from(&directory);
    deleted.push(" (deleted)");
    // The PIDs in the /proc of another namespace mean other processes here.
    let is_ours = fs::read_link("/proc/self")
        .is_ok_and(|it| it == Path::new(&std::process::id().to_string()));
    let listing = if is_ours { fs::read_dir("/proc").ok() } else { None };
    let processes = listing.into_iter().flatten().flatten();
    let servers = processes.filter_map(|process| {
        let pid = process.file_name().to_str()?.parse().ok()?;
        let cwd = fs::read_link(process.path().join("cwd")).ok()?;
        (cwd == directory || cwd.as_os_str() == deleted).then_some(())?;
        fs::read_to_string(process.path().join("comm")).ok()?.contains("-server").then_some(pid)
    });
    servers.collect()
}
