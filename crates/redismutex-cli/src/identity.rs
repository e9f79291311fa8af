//! Who we are, for people who look at a lock.

use crate::exit::{Failure, OTHER};
use std::ffi::{OsStr, OsString};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// Host, process and the name of the program: `web-3:4121 deploy.sh`. Arguments stay out of it,
/// they may hold secrets.
pub(crate) fn label(program: &OsStr) -> String {
    let host = nix::unistd::gethostname().unwrap_or_default();
    let host = host.to_string_lossy();
    let name = Path::new(program).file_name().unwrap_or(program).to_string_lossy();
    format!("{host}:{} {name}", std::process::id())
}

/// An owner token of our own making, so that we find ourselves in the queue; `None` where the
/// system gives no randomness: the library has words for that.
pub(crate) fn token() -> Option<String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).ok()?;
    let mut token = String::with_capacity(32);
    for byte in bytes {
        let _ = write!(token, "{byte:02x}");
    }
    Some(token)
}

/// This program, also where another version has replaced its file by now.
pub(crate) fn ourselves() -> Result<PathBuf, Failure> {
    let running = Path::new("/proc/self/exe");
    if cfg!(target_os = "linux") && running.exists() {
        return Ok(running.into());
    }
    let found = std::env::current_exe().ok().or_else(|| {
        // Without /proc, what we were called has to do.
        let name: OsString = std::env::args_os().next()?;
        crate::executable::find(&name).ok()
    });
    found.ok_or_else(|| {
        let message = "cannot find its own program file: mount /proc, or call it by its whole path";
        Failure::new(OTHER, message)
    })
}
