//! Waking a thread that polls a future.

use super::socket;
use super::wake_pipe::WakePipe;
use redismutex_core::engine::lock;
use rustix::event::{PollFd, PollFlags};
use rustix::fd::BorrowedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Wake;
use std::thread::Thread;
use std::time::Duration;

pub(crate) struct ThreadWaker {
    is_woken: AtomicBool,
    thread: Thread,
    /// Set while the thread sleeps in `poll`, which `unpark` does not end.
    pipe: Mutex<Option<Arc<WakePipe>>>,
}

impl ThreadWaker {
    pub(crate) fn new() -> Arc<Self> {
        let (is_woken, pipe) = (AtomicBool::new(false), Mutex::default());
        Arc::new(Self { is_woken, thread: std::thread::current(), pipe })
    }

    pub(crate) fn is_woken(&self) -> bool {
        self.is_woken.load(Ordering::Acquire)
    }

    pub(crate) fn reset(&self) {
        self.is_woken.swap(false, Ordering::AcqRel);
    }

    /// Sleeps until `socket` has input, the thread is woken or `timeout` passes. Returns whether
    /// there is input.
    pub(crate) fn wait_for_input(
        &self,
        socket: BorrowedFd<'_>,
        pipe: &Arc<WakePipe>,
        timeout: Duration,
    ) -> bool {
        let mut sockets = [PollFd::from_borrowed_fd(socket, PollFlags::IN), pipe.poll_fd()];
        *lock(&self.pipe) = Some(pipe.clone());
        if !self.is_woken() {
            socket::poll(&mut sockets, timeout);
        }
        *lock(&self.pipe) = None;
        if !sockets[1].revents().is_empty() {
            pipe.drain();
        }
        !sockets[0].revents().is_empty()
    }

    /// Unparks the thread without setting `is_woken`, so that it takes over reading the connection.
    pub(crate) fn unpark(&self) {
        self.thread.unpark();
    }
}

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        // A thread that wakes itself, by reading its own reply, is not parked.
        if self.thread.id() != std::thread::current().id() {
            self.thread.unpark();
            lock(&self.pipe).iter().for_each(|pipe| pipe.wake());
        }
    }
}
