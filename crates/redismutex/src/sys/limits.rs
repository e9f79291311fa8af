//! Failures that are caused by a limit of this host, and not by the server.

use redismutex_core::protocol::Fault;
use rustix::io::Errno;
use std::io;

const MORE_TASKS: &str = ": raise `ulimit -u`, or the cgroup's limit on tasks";
const MORE_FILES: &str = ": raise `ulimit -n`, the limit on open files";

fn remedy(error: &io::Error) -> Option<&'static str> {
    match Errno::from_io_error(error)? {
        Errno::AGAIN => Some(MORE_TASKS),
        Errno::MFILE => Some(MORE_FILES),
        _ => None,
    }
}

/// The error of making a thread, a process or a socket, with the remedy if a limit caused it.
pub fn with_remedy(error: &io::Error) -> String {
    format!("{error}{}", remedy(error).unwrap_or_default())
}

/// The fault that `describe` makes of [`with_remedy`], marked if a limit has caused `error`.
pub(crate) fn fault_of(error: &io::Error, describe: impl FnOnce(String) -> Fault) -> Fault {
    let fault = describe(with_remedy(error));
    if remedy(error).is_some() { fault.of_host_limit() } else { fault }
}

/// Whether the error of a callback for credentials has a remedy of [`with_remedy`]. The text
/// decides, because that callback returns nothing else.
pub(crate) fn names_limit(message: &str) -> bool {
    message.contains(MORE_TASKS) || message.contains(MORE_FILES)
}
