//! Waking a thread that polls a future.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;
use std::thread::Thread;

pub(crate) struct ThreadWaker {
    is_woken: AtomicBool,
    thread: Thread,
}

impl ThreadWaker {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { is_woken: AtomicBool::new(false), thread: std::thread::current() })
    }

    pub(crate) fn is_woken(&self) -> bool {
        self.is_woken.load(Ordering::Acquire)
    }

    /// Clears the flag, and returns whether it was set.
    pub(crate) fn reset(&self) -> bool {
        self.is_woken.swap(false, Ordering::AcqRel)
    }

    /// Unparks the thread without setting the flag, so that the thread can take over reading.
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
        }
    }
}
