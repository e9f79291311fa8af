//! Closes connections and releases dropped guards on helper threads.
//!
//! Closing and releasing may wait for the server, which must not block whichever Python code drops
//! the object. At exit, the process waits up to two seconds for these threads.

use pyo3::prelude::*;
use redismutex::blocking::{Guard, interruptible};
use redismutex::unstable::OwnerProcess;
use redismutex_core::sync::may_enter_python;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Keeps a clone of a mutex, and drops it on a helper thread. Dropping the last clone closes the
/// connection, so all other clones must be dropped first.
pub(crate) struct ConnectionOwner<M: Send + 'static> {
    mutex: Option<M>,
    process: OwnerProcess,
}

impl<M: Send> ConnectionOwner<M> {
    pub(crate) fn new(mutex: M) -> Self {
        Self { mutex: Some(mutex), process: OwnerProcess::here() }
    }

    /// Whether this process opened the connection. A forked child must not use it.
    pub(crate) fn is_in_this_process(&self) -> bool {
        self.process.is_here()
    }

    /// `None` in a forked child.
    pub(crate) fn mutex(&self) -> Option<&M> {
        if self.is_in_this_process() { self.mutex.as_ref() } else { None }
    }
}

impl<M: Send> Drop for ConnectionOwner<M> {
    fn drop(&mut self) {
        let mutex = self.mutex.take();
        if !self.process.is_here() {
            // In a forked child, a drop could block forever on a mutex that the parent had locked.
            return std::mem::forget(mutex);
        }
        spawn(move || drop(mutex));
    }
}

/// Releases a dropped guard. After `RELEASE_TIMEOUT`, the library's watchdog takes over.
pub(crate) fn release_in_background(guard: Guard) {
    if HelperThread::threads() >= MAX_THREADS {
        return drop(guard);
    }
    spawn(move || {
        let until = Instant::now() + RELEASE_TIMEOUT;
        let _ = interruptible(move || Instant::now() >= until, || guard.release());
    });
}

/// The limit on helper threads for releases. Further guards are left to the library's watchdog, for
/// which the process does not wait at exit.
const MAX_THREADS: u64 = 64;
const RELEASE_TIMEOUT: Duration = Duration::from_millis(500);

fn spawn(work: impl FnOnce() + Send + 'static) {
    may_enter_python();
    let counted = HelperThread::register();
    let work = move || {
        work();
        drop(counted);
    };
    // If no thread can be started, the closure is dropped here, with its guard or mutex.
    let _ = thread::Builder::new().name("redismutex-leave".into()).spawn(work);
    if IS_EXITING.load(Ordering::SeqCst) {
        // The exit hook has already run, so wait here, if possible without the GIL.
        Python::attach(|py| {
            if is_finalizing(py) { wait_for_the_threads() } else { py.detach(wait_for_the_threads) }
        });
    }
}

/// Whether the exit hook has run, or Python is finalizing.
pub(crate) fn is_exiting(py: Python<'_>) -> bool {
    IS_EXITING.load(Ordering::SeqCst) || is_finalizing(py)
}

/// Whether Python is finalizing. A thread that releases the GIL then cannot take it again.
fn is_finalizing(py: Python<'_>) -> bool {
    // Set any propagating exception aside, so that Python can be called.
    let pending_error = PyErr::take(py);
    let finalizing =
        py.import("sys").and_then(|sys| sys.call_method0("is_finalizing")?.is_truthy());
    if let Some(pending_error) = pending_error {
        pending_error.restore(py);
    }
    finalizing.unwrap_or(true)
}

/// The number of helper threads in the low 32 bits. The high 32 bits hold the process id, so that a
/// forked child can ignore its parent's count. This is an atomic because a mutex could be locked at
/// the moment of a fork.
static HELPER_THREADS: AtomicU64 = AtomicU64::new(0);

/// Counts one helper thread while it lives.
pub(crate) struct HelperThread;

impl HelperThread {
    pub(crate) fn register() -> Self {
        Self::count(|threads| threads + 1);
        Self
    }

    fn threads() -> u64 {
        Self::in_this_process(HELPER_THREADS.load(Ordering::SeqCst))
    }

    fn count(change: impl Fn(u64) -> u64) {
        let counted = |word| Some(Self::process() | change(Self::in_this_process(word)));
        let _ = HELPER_THREADS.try_update(Ordering::SeqCst, Ordering::SeqCst, counted);
    }

    fn in_this_process(word: u64) -> u64 {
        let threads = word & u64::from(u32::MAX);
        if word == Self::process() | threads { threads } else { 0 }
    }

    fn process() -> u64 {
        u64::from(std::process::id()) << 32
    }
}

impl Drop for HelperThread {
    fn drop(&mut self) {
        Self::count(|threads| threads.saturating_sub(1));
    }
}

/// Whether the exit hook has run. From then on, each drop waits for its helper thread.
static IS_EXITING: AtomicBool = AtomicBool::new(false);
/// How much longer the exiting process may wait for helper threads, in total. The initial value is
/// enough to close a connection to an unresponsive server.
static EXIT_BUDGET_MS: AtomicU32 = AtomicU32::new(2000);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The exit hook: waits briefly for pending releases.
#[pyfunction]
pub(crate) fn finish_releases(py: Python<'_>) {
    IS_EXITING.store(true, Ordering::SeqCst);
    py.detach(redismutex::unstable::flush_releases);
    py.detach(wait_for_the_threads);
}

/// Waits for the helper threads by polling, because a condition variable's mutex could stay locked
/// in a forked child.
fn wait_for_the_threads() {
    while HelperThread::threads() > 0 {
        let left = EXIT_BUDGET_MS.load(Ordering::SeqCst);
        if left == 0 {
            return;
        }
        let began = Instant::now();
        thread::sleep(POLL_INTERVAL);
        let slept = u32::try_from(began.elapsed().as_millis()).unwrap_or(u32::MAX);
        EXIT_BUDGET_MS.store(left.saturating_sub(slept.max(1)), Ordering::SeqCst);
    }
}
