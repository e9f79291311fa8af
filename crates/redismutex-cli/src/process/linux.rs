//! The system calls that only Linux has. On other systems they fail as on a Linux that refuses
//! them, so callers choose their fallback at run time, and it can be tested on Linux.

#![cfg_attr(not(has_linux_calls), allow(unused_variables, reason = "the calls are left out"))]

use nix::sys::signal::SigSet;
use std::ffi::CStr;
use std::os::fd::OwnedFd;

macro_rules! on_linux {
    ($call:expr) => {{
        #[cfg(has_linux_calls)]
        let outcome = $call.ok();
        #[cfg(not(has_linux_calls))]
        let outcome = None;
        outcome
    }};
}

/// Makes orphaned descendants our children, so that they can be found.
pub(crate) fn become_subreaper() {
    let _: Option<()> = on_linux!(nix::sys::prctl::set_child_subreaper(true));
}

pub(crate) fn is_subreaper() -> bool {
    on_linux!(nix::sys::prctl::get_child_subreaper()) == Some(true)
}

/// Sets the name in /proc/PID/comm.
pub(crate) fn set_name(name: &CStr) {
    let _: Option<()> = on_linux!(nix::sys::prctl::set_name(name));
}

pub(super) fn pidfd(pid: rustix::process::Pid) -> Option<OwnedFd> {
    on_linux!(rustix::process::pidfd_open(pid, rustix::process::PidfdFlags::empty()))
}

pub(crate) fn signalfd(signals: SigSet) -> Option<OwnedFd> {
    on_linux!({
        use nix::sys::signalfd::{SfdFlags, SignalFd};
        let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
        SignalFd::with_flags(&signals, flags).map(OwnedFd::from)
    })
}
