//! The guard of a blocking mutex, which one thread uses at a time.
//!
//! Python runs signal handlers while a thread waits for the server. If a handler calls the guard
//! that its own thread is using, the call is queued: waiting for the guard would deadlock.

use redismutex::Error;
use redismutex::blocking::Guard;
use redismutex_core::sync::{Mutex, lock, rank, try_lock};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ThreadId};

type QueuedCall = Box<dyn FnOnce(&mut Option<Guard>) -> Result<(), Error> + Send>;
/// A function that consumes the guard by releasing or leaking it.
pub(crate) type FinishFn = fn(Guard) -> Result<(), Error>;

/// Lends a guard to one thread at a time, until the guard is released or leaked.
pub(crate) struct GuardCell {
    /// This mutex stays locked during each call on the guard. It holds `None` after a release or a
    /// leak. A call takes the GIL to check for signals, so wait for this mutex only without that.
    guard: Mutex<Option<Guard>, { rank::AROUND_PYTHON }>,
    /// This mutex is never held while a signal handler can run, so a handler can always lock it.
    usage: Mutex<GuardUsage>,
    /// Whether a release or leak has begun. It cancels a call that runs on another thread.
    finishing: Arc<AtomicBool>,
}

/// Which thread uses the guard, and what its signal handlers asked for meanwhile.
#[derive(Default)]
struct GuardUsage {
    thread: Option<ThreadId>,
    queued: VecDeque<QueuedCall>,
    finish: Option<FinishFn>,
}

impl GuardUsage {
    fn is_by_this_thread(&self) -> bool {
        self.thread == Some(thread::current().id())
    }
}

impl GuardCell {
    pub(crate) fn new(guard: Guard) -> Self {
        let usage = Mutex::default();
        let finishing = Arc::default();
        Self { guard: Mutex::new(Some(guard)), usage, finishing }
    }

    pub(crate) fn finishing(&self) -> Arc<AtomicBool> {
        self.finishing.clone()
    }

    /// Runs `work` on the guard, or queues it if a signal handler interrupted this thread's own
    /// call. `work` may take or replace the guard. Returns false if the guard was released or
    /// leaked.
    pub(crate) fn with(
        &self,
        work: impl FnOnce(&mut Option<Guard>) -> Result<(), Error> + Send + 'static,
    ) -> Result<bool, Error> {
        let mut usage = lock(&self.usage);
        if usage.is_by_this_thread() {
            let is_held = usage.finish.is_none();
            if is_held {
                usage.queued.push_back(Box::new(work));
            }
            return Ok(is_held);
        }
        drop(usage);
        let mut held = lock(&self.guard);
        if held.is_none() {
            return Ok(false);
        }
        lock(&self.usage).thread = Some(thread::current().id());
        let mut outcome = work(&mut held);
        let finish = loop {
            let mut usage = lock(&self.usage);
            let Some(queued) = usage.queued.pop_front() else {
                usage.thread = None;
                break usage.finish.take();
            };
            drop(usage);
            outcome = outcome.and(queued(&mut held));
        };
        if let Some(finish) = finish {
            let guard = held.take();
            drop(held);
            outcome = outcome.and(guard.map_or(Ok(()), finish));
        }
        match outcome {
            Err(Error::Interrupted) if self.finishing.load(Ordering::Relaxed) => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }

    /// Runs `work`, which must not wait, unless a thread uses the guard.
    pub(crate) fn if_unused<T>(&self, work: impl FnOnce(&mut Option<Guard>) -> T) -> Option<T> {
        try_lock(&self.guard).map(|mut slot| work(&mut slot))
    }

    /// Runs `finish`, or queues it if a signal handler interrupted this thread's own call. Returns
    /// false if the guard was already released or leaked.
    pub(crate) fn finish(&self, finish: FinishFn) -> Result<bool, Error> {
        self.finish_with(finish, finish)
    }

    /// Like [`finish`](Self::finish), but a guard that is available at once goes to `now`.
    pub(crate) fn finish_with(
        &self,
        finish: FinishFn,
        now: impl FnOnce(Guard) -> Result<(), Error>,
    ) -> Result<bool, Error> {
        let mut usage = lock(&self.usage);
        if usage.is_by_this_thread() {
            let is_held = usage.finish.is_none();
            usage.finish.get_or_insert(finish);
            return Ok(is_held);
        }
        drop(usage);
        self.finishing.store(true, Ordering::Relaxed);
        let guard = lock(&self.guard).take();
        guard.map(now).transpose().map(|ended| ended.is_some())
    }

    /// Takes the guard without locking: in a forked child, the mutex may be locked forever.
    pub(crate) fn take(&mut self) -> Option<Guard> {
        self.guard.get_mut().take()
    }
}
