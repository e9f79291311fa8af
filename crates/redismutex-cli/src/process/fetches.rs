//! Recognises the processes that watch a `--password-command`. A `ProcessTree` spares them and
//! their descendants, because the release after a signal may need a new login.

use super::{procfs, session_id};
use redismutex_core::sync::{Mutex, lock};
use std::ffi::CStr;
use std::io;
use std::process::{Child, Command};

/// The name in `ps`. It omits "redismutex", so that the process can clean up after `pkill -9`.
pub(crate) const NAME: &CStr = c"lock-login";

/// The watchers that are our children. They are known without /proc, and before they have a name.
static OWN: Mutex<Vec<i32>> = Mutex::new(Vec::new());

/// Starts a watcher. Pass it to [`reap`] afterwards.
pub(crate) fn spawn(command: &mut Command) -> io::Result<Child> {
    // The mutex is held meanwhile, so that no tree finds the child before it is listed.
    let mut own = lock(&OWN);
    let watcher = command.spawn()?;
    own.push(watcher.id().cast_signed());
    Ok(watcher)
}

pub(crate) fn reap(mut watcher: Child) {
    // This fails if another thread has reaped all children, or if SIGCHLD is ignored.
    let _ = watcher.wait();
    lock(&OWN).retain(|pid| *pid != watcher.id().cast_signed());
}

/// Whether `pid` is a watcher: ours, or that of another redismutex, such as the one behind `hold`.
pub(super) fn is_watcher(pid: i32) -> bool {
    if lock(&OWN).contains(&pid) {
        return true;
    }
    let has_name =
        || procfs::read(pid, "comm").is_some_and(|it| it.trim_ascii() == NAME.to_bytes());
    session_id(pid) == Some(pid) && has_name()
}
