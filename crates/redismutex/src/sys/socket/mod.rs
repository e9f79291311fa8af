//! The socket calls that differ between Unix and Windows.
//!
//! On Windows, rustix's `OwnedFd` and `BorrowedFd` are socket handles, and `poll` is `WSAPoll`.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;
#[cfg(redismutex_other_unix)]
mod xnu;

#[cfg(unix)]
pub(crate) use self::unix::*;
#[cfg(windows)]
pub(crate) use self::windows::*;

#[cfg(redismutex_other_unix)]
pub(crate) use self::xnu::{PollFd, poll};
#[cfg(not(redismutex_other_unix))]
pub(crate) use {self::system_poll as poll, rustix::event::PollFd};

use rustix::event::Timespec;
use std::time::Duration;

/// Waits until one of `sockets` has an event, `timeout` passes, or a signal arrives.
pub(crate) fn system_poll(sockets: &mut [rustix::event::PollFd<'_>], timeout: Duration) {
    let timeout = Timespec { tv_sec: timeout.as_secs() as _, tv_nsec: timeout.subsec_nanos() as _ };
    let _ = rustix::event::poll(sockets, Some(&timeout));
}
