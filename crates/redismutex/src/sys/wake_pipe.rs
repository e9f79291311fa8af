//! A `poll` that ends at a deadline, or when another thread ends it.

use super::clock;
use super::socket::{self, PollFd};
use redismutex_core::Instant;
use rustix::event::PollFlags;
use std::io::{Read, Write};

pub(crate) use os::WakePipe;

impl WakePipe {
    pub(crate) fn wake(&self) {
        // If the pipe is full, a wake-up is already pending.
        let _ = self.sender().write(&1u64.to_ne_bytes());
    }

    /// Waits for an event of `sockets`, a wake-up or `until`. It may return early. Only one thread
    /// may call it at a time.
    pub(crate) fn poll<'a>(&'a self, sockets: &mut Vec<PollFd<'a>>, until: Instant) {
        let count = sockets.len();
        let now = clock::now();
        sockets.push(PollFd::new(&self.receiver, PollFlags::IN));
        #[cfg(all(target_os = "linux", not(redismutex_other_unix)))]
        sockets.extend(self.alarm(now, until));
        socket::poll(sockets, now.until(until));
        if !sockets[count].revents().is_empty() {
            let _ = (&self.receiver).read(&mut [0; 512]);
        }
        sockets.truncate(count);
    }
}

/// After SIGSTOP or a frozen cgroup, Linux resumes `ppoll` with the timeout that was left before.
/// A timerfd counts that time, and a suspend too.
#[cfg(all(target_os = "linux", not(redismutex_other_unix)))]
mod os {
    use redismutex_core::Instant;
    use rustix::event::{EventfdFlags, PollFd, PollFlags, eventfd};
    use rustix::fd::OwnedFd;
    use rustix::time::{
        self, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec,
    };
    use std::fs::File;
    use std::io;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    pub(crate) struct WakePipe {
        pub(super) receiver: File,
        /// `None` in a sandbox that has no such timer.
        timer: Option<OwnedFd>,
        rings_at: AtomicU64,
    }

    impl WakePipe {
        pub(crate) fn new() -> io::Result<Self> {
            let receiver = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?.into();
            let timer = time::timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC).ok();
            Ok(Self { receiver, timer, rings_at: AtomicU64::new(0) })
        }

        pub(super) fn sender(&self) -> &File {
            &self.receiver
        }

        /// Becomes readable by `until`. An earlier alarm stays, which saves a system call.
        pub(super) fn alarm(&self, now: Instant, until: Instant) -> Option<PollFd<'_>> {
            if until <= now {
                return None;
            }
            let timer = self.timer.as_ref()?;
            let rings_at = Instant(self.rings_at.load(Ordering::Relaxed));
            if rings_at <= now || until < rings_at {
                let it_value = Duration::from_nanos(until.0).try_into().ok()?;
                let once = Itimerspec { it_value, it_interval: Timespec::default() };
                time::timerfd_settime(timer, TimerfdTimerFlags::ABSTIME, &once).ok()?;
                self.rings_at.store(until.0, Ordering::Relaxed);
            }
            Some(PollFd::new(timer, PollFlags::IN))
        }
    }
}

#[cfg(any(not(target_os = "linux"), redismutex_other_unix))]
mod os {
    use crate::sys::socket::{self, LocalStream};
    use std::io;

    pub(crate) struct WakePipe {
        sender: LocalStream,
        pub(super) receiver: LocalStream,
    }

    impl WakePipe {
        pub(crate) fn new() -> io::Result<Self> {
            let (sender, receiver) = socket::pair()?;
            sender.set_nonblocking(true)?;
            receiver.set_nonblocking(true)?;
            Ok(Self { sender, receiver })
        }

        pub(super) fn sender(&self) -> &LocalStream {
            &self.sender
        }
    }
}
