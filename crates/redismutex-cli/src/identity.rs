//! Identifies this process: its label as a holder, and its executable.

use crate::exit::{Failure, OTHER};
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

/// Host, PID and program name: `web-3:4121 deploy.sh`.
pub(crate) fn label(program: &OsStr) -> String {
    let name = Path::new(program).file_name().unwrap_or(program).to_string_lossy();
    redismutex::unstable::holder_label(&name)
}

/// A new owner token. The CLI makes its own, so that the status line can find it in the queue.
/// `None` if the system has no random numbers; the library then reports the error.
pub(crate) fn token() -> Option<String> {
    redismutex::unstable::new_token().ok()
}

/// The path of the running executable. On Linux it stays valid after an upgrade replaces the file.
pub(crate) fn current_exe() -> Result<PathBuf, Failure> {
    let running = Path::new("/proc/self/exe");
    if running.exists() {
        return Ok(running.into());
    }
    let found = std::env::current_exe().ok().or_else(|| {
        // Without /proc, fall back to `argv[0]`.
        let name: OsString = std::env::args_os().next()?;
        crate::executable::find(&name).ok()
    });
    found.ok_or_else(|| {
        let message =
            "cannot find its own program file: mount /proc, or call it by its absolute path";
        Failure::new(OTHER, message)
    })
}
