//! Servers that run but cannot be reached, for example because their socket was deleted.
//!
//! Their connected clients still hold locks, and a new server would grant the same locks again.

use super::{Error, Frontend, LOG_FILE, SOCKET_FILE, poll_until, server_log};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::ffi::OsString;
use std::fs;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// How long to wait for a server that is shutting down: it removes its socket before it exits.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);

/// Fails if a server process still runs in `directory`.
pub(super) fn refuse<F: Frontend>(frontend: &F, directory: &Path) -> Result<(), Error> {
    let has_exited = poll_until(frontend, EXIT_TIMEOUT, || !is_running(directory))?;
    // A stalled server still accepts connections, even one that neither /proc nor its log shows.
    let accepts = || UnixStream::connect(directory.join(SOCKET_FILE)).is_ok();
    if has_exited && !frontend.blocking(accepts) {
        return Ok(());
    }
    let pids = Vec::from_iter(server_pids(directory).iter().map(ToString::to_string));
    let (process, remedy) = match pids.is_empty() {
        true => (String::new(), "kill its valkey-server or redis-server process"),
        false => (format!(" (process {})", pids.join(", ")), F::FORCE_STOP),
    };
    Err(Error::Unavailable(format!(
        "the private server runs{process}, but does not answer in {}: locks may be held there. \
         When they are no longer needed, end it: {remedy}",
        directory.display()
    )))
}

/// Whether /proc, or without it the log, shows a server in `directory`.
pub(super) fn is_running(directory: &Path) -> bool {
    match has_procfs() {
        true => !server_pids(directory).is_empty(),
        false => server_log::is_in_use(&directory.join(LOG_FILE)),
    }
}

/// The PIDs in the /proc of another namespace mean other processes here.
fn has_procfs() -> bool {
    fs::read_link("/proc/self").is_ok_and(|it| it == Path::new(&std::process::id().to_string()))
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
/// Without /proc, the server that the directory's log names.
#[must_use]
pub fn server_pids(directory: &Path) -> Vec<i32> {
    if !has_procfs() {
        return Vec::from_iter(server_log::server_pid(&directory.join(LOG_FILE)));
    }
    let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
    let mut deleted = OsString::from(&directory);
    deleted.push(" (deleted)");
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let servers = processes.filter_map(|process| {
        let pid = process.file_name().to_str()?.parse().ok()?;
        let cwd = fs::read_link(process.path().join("cwd")).ok()?;
        (cwd == directory || cwd.as_os_str() == deleted).then_some(())?;
        fs::read_to_string(process.path().join("comm")).ok()?.contains("-server").then_some(pid)
    });
    servers.collect()
}
