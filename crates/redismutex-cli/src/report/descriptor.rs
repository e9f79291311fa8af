//! The descriptor of `--status-fd`, which the caller has opened.

use super::writer::Destination;
use crate::exit::Failure;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::sync::Arc;

pub(super) fn open(fd: u32) -> Result<Destination, Failure> {
    match fd {
        1 => return Ok(Arc::new(io::stdout())),
        2 => return Ok(Arc::new(io::stderr())),
        _ => {}
    }
    // A container may forbid the `pidfd_getfd` in `duplicate`, so `by_name` is the fallback.
    let file = duplicate(fd).or_else(|_| by_name(fd)).and_then(|file| {
        let can_write = fcntl_getfl(&file)?.intersects(OFlags::WRONLY | OFlags::RDWR);
        if can_write { Ok(file) } else { Err(Errno::BADF) }
    });
    match file {
        Ok(file) => Ok(Arc::new(file)),
        Err(error) => Err(Failure::usage(format!("--status-fd {fd} cannot be written: {error}"))),
    }
}

/// Duplicates `fd`. Unlike [`by_name`], this works for sockets too.
#[cfg(has_linux_calls)]
fn duplicate(fd: u32) -> Result<File, Errno> {
    use rustix::process::{PidfdFlags, PidfdGetfdFlags, getpid, pidfd_getfd, pidfd_open};
    let us = pidfd_open(getpid(), PidfdFlags::empty())?;
    let fd = i32::try_from(fd).map_err(|_| Errno::BADF)?;
    pidfd_getfd(us, fd, PidfdGetfdFlags::empty()).map(File::from)
}

#[cfg(not(has_linux_calls))]
fn duplicate(_fd: u32) -> Result<File, Errno> {
    Err(Errno::NOSYS)
}

/// Reopens a file or a pipe. `NONBLOCK` keeps `open` from hanging on a pipe without a reader.
fn by_name(fd: u32) -> Result<File, Errno> {
    use rustix::fs::{Mode, open};
    let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let file = File::from(open(format!("/dev/fd/{fd}"), flags, Mode::empty())?);
    // macOS duplicates the descriptor instead, so its flags are those of the caller.
    if !cfg!(target_vendor = "apple") {
        fcntl_setfl(&file, OFlags::APPEND)?;
    }
    Ok(file)
}
