//! The private server's log, which shows without /proc whether the server runs.
//!
//! The server inherits the log as its output, and with it a `flock` that ends when it exits.

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

/// An empty log for a new server.
pub(super) fn create(path: &Path) -> io::Result<File> {
    let log = File::create(path)?;
    // Without the lock, /proc or the socket still shows the server.
    let _ = flock(&log, FlockOperation::NonBlockingLockExclusive);
    Ok(log)
}

/// Whether the server of this log still runs.
pub(super) fn is_in_use(path: &Path) -> bool {
    let Ok(log) = File::open(path) else { return false };
    let outcome = flock(&log, FlockOperation::NonBlockingLockShared);
    // Closing would not unlock it if another thread had forked meanwhile.
    let _ = flock(&log, FlockOperation::Unlock);
    outcome == Err(Errno::WOULDBLOCK)
}

/// The running server of this log. Its lines begin with its PID, as in `4121:M`.
pub(super) fn server_pid(path: &Path) -> Option<i32> {
    let log = is_in_use(path).then(|| fs::read(path).ok())??;
    let pid_of = |line: &str| line.split_once(':')?.0.parse().ok().filter(|pid: &i32| *pid > 0);
    let pid = String::from_utf8_lossy(&log).lines().find_map(pid_of)?;
    // The PID may be that of another namespace, and it is going to be killed.
    let mut ps = Command::new("/bin/ps");
    ps.args(["-o", "comm=", "-p", &pid.to_string()]).env_clear().stdin(Stdio::null());
    String::from_utf8_lossy(&ps.output().ok()?.stdout).contains("-server").then_some(pid)
}
