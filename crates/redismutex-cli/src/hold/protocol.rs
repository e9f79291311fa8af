//! The names, marks and signals by which the processes of `hold` find and talk to each other.
//!
//! After an upgrade these processes may be different versions, so no value may change. The same
//! holds for the prefixes in [`crate::message`].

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
/// Follows SIGTERM when the lease is about to end, and has the shells killed. It is harmless to a
/// process that does not expect it.
pub(super) const DEADLINE_SIGNAL: Signal = Signal::SIGURG;
/// Ends the holder's output. It is unambiguous, because a key from `argv` cannot contain NUL.
pub(super) const END_MARK: u8 = 0;
/// Begins the holder's answer to an `__attach` that it accepts. A warning may follow.
pub(super) const ACCEPTED: &str = "ok\n";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env;

    #[test]
    fn values_are_those_of_released_versions() {
        assert_eq!([HOLDER, BACKUP, ATTACH], ["__holder", "__backup", "__attach"]);
        assert_eq!([SOCKET, HOLDERS], ["REDISMUTEX_HOLD_SOCKET", "REDISMUTEX_HOLDERS"]);
        assert_eq!([env::HELD, env::HOLD_FOR], ["REDISMUTEX_HELD", "REDISMUTEX_HOLD_FOR"]);
        assert_eq!([env::KEY, env::VALUE], ["REDISMUTEX_KEY", "REDISMUTEX_VALUE"]);
        assert_eq!(HOLDER_NAME, c"lock-holder");
        assert_eq!(RELEASE_SIGNAL, Signal::SIGUSR1);
        assert_eq!(DEADLINE_SIGNAL, Signal::SIGURG);
        assert_eq!(END_MARK, 0);
        assert_eq!(ACCEPTED, "ok\n");
    }
}
