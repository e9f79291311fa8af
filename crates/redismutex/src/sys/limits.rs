//! Failures that are caused by a limit of this host, and not by the server.

use rustix::io::Errno;
use std::io;

const MORE_TASKS: &str = ": raise `ulimit -u`, or the cgroup's limit on tasks";
const MORE_FILES: &str = ": raise `ulimit -n`, the limit on open files";

/// The error of making a thread, a process or a socket, with the remedy if a limit caused it.
pub fn with_remedy(error: &io::Error) -> String {
    let remedy = match Errno::from_io_error(error) {
        Some(Errno::AGAIN) => MORE_TASKS,
        Some(Errno::MFILE) => MORE_FILES,
        _ => "",
    };
    format!("{error}{remedy}")
}

/// Whether `message` has a remedy of [`with_remedy`]. The text decides, because nothing else is
/// kept when the faults of several Sentinels or servers are joined into one.
pub fn names_limit(message: &str) -> bool {
    message.contains(MORE_TASKS) || message.contains(MORE_FILES)
}
