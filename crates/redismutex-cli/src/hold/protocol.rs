//! The names, marks and signals by which the processes of `hold` find and talk to each other.

use nix::sys::signal::Signal;
use std::ffi::CStr;

/// The hidden subcommand that the background run starts under the lock.
pub(super) const HOLDER: &str = "__holder";
/// The hidden subcommand that the holder starts, in case it is killed.
pub(super) const BACKUP: &str = "__backup";
/// The hidden subcommand that the shell runs. As an argument of the holder, it announces that call.
pub(super) const ATTACH: &str = "__attach";

/// Names the holder's socket, to which `__attach` connects.
pub(super) const SOCKET: &str = "REDISMUTEX_HOLD_SOCKET";
/// Lists `TOKEN:PID` for each holder, so that `redismutex release` can find it without /proc.
pub(super) const HOLDERS: &str = "REDISMUTEX_HOLDERS";
/// The holder's process name, by which `redismutex release` finds it.
pub(super) const HOLDER_NAME: &CStr = c"lock-holder";

/// Ends the holder without terminating the shells, which SIGTERM would do.
pub(super) const RELEASE_SIGNAL: Signal = Signal::SIGUSR1;
/// Ends the holder's output. It is unambiguous, because a key from `argv` cannot contain NUL.
pub(super) const END_MARK: u8 = 0;
