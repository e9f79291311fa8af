//! The library's futures as tasks, and the queue through which they wake the event loop.

use super::reactor::{IoEvent, Notifier};
use crate::callback::{call, call_method};
use pyo3::prelude::*;
use redismutex_core::engine::sync::{Mutex, lock, rank};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// The most passes over the ready queue in one turn, so that other callbacks are not starved.
const ROUNDS: usize = 16;

/// Work for the reactor's next turn: a task to poll, or a connection to flush or start watching.
pub(crate) enum ReadyEvent {
    Task(Arc<Task>),
    #[cfg_attr(windows, expect(dead_code))]
    Io(IoEvent),
}

/// Work for the reactor, which any thread may add.
pub(crate) struct ReadyQueue {
    woken: Mutex<Vec<ReadyEvent>>,
    /// Whether `Reactor::turn` is running. It checks the queue again before it returns, so no
    /// notification is needed meanwhile.
    pub(crate) turning: AtomicBool,
    pub(crate) is_notified: AtomicBool,
    pub(crate) notifier: Notifier,
}

impl ReadyQueue {
    pub(crate) fn new(notifier: Notifier) -> Arc<Self> {
        Arc::new(Self {
            woken: Mutex::default(),
            turning: AtomicBool::new(false),
            is_notified: AtomicBool::new(false),
            notifier,
        })
    }

    /// Adds `woken` without waking the event loop, so the caller must run `Reactor::turn` next.
    pub(crate) fn push(&self, woken: ReadyEvent) {
        lock(&self.woken).push(woken);
    }

    pub(crate) fn wake(&self, woken: ReadyEvent) {
        self.push(woken);
        if !self.turning.load(Ordering::SeqCst) {
            self.notify();
        }
    }

    fn notify(&self) {
        if !self.is_notified.swap(true, Ordering::SeqCst) {
            self.notifier.notify();
        }
    }

    /// Runs the queued work, clears `turning`, and completes the Python futures of finished tasks.
    pub(crate) fn finish_turn(
        &self,
        py: Python<'_>,
        mut serve: impl FnMut(IoEvent),
    ) -> PyResult<()> {
        let mut done = Vec::new();
        for _ in 0..ROUNDS {
            let woken = std::mem::take(&mut *lock(&self.woken));
            if woken.is_empty() {
                break;
            }
            for woken in woken {
                match woken {
                    ReadyEvent::Task(task) => done.extend(task.run().then_some(task)),
                    ReadyEvent::Io(event) => serve(event),
                }
            }
        }
        self.turning.store(false, Ordering::SeqCst);
        if !lock(&self.woken).is_empty() {
            self.notify();
        }
        done.iter().try_for_each(|task| task.complete(py))?;
        // Raising the error here would lose the turn's changes to the watched sockets.
        if let Err(error) = crate::errors::log_warnings(py) {
            error.write_unraisable(py, None);
        }
        Ok(())
    }
}

/// A future's result, to be converted to a Python object. Dropping it releases any lock in it.
pub(crate) type DeferredResult = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

pub(crate) type TaskFuture = Pin<Box<dyn Future<Output = DeferredResult> + Send>>;

/// A Rust future that the reactor polls, and its result until Python fetches it.
pub(crate) struct Task {
    pub(crate) queue: Arc<ReadyQueue>,
    /// Locked during each poll, so that a cancellation waits for its end. A poll runs no Python,
    /// and its wakers only add to a queue.
    work: Mutex<Option<TaskFuture>, { rank::FRONT_END }>,
    pub(crate) outcome: Mutex<Option<DeferredResult>>,
    queued: AtomicBool,
    /// A weak reference to the asyncio future that the coroutine awaits. It is weak because
    /// Python's garbage collector cannot see references held in Rust.
    pub(crate) awaited: Mutex<Option<Py<PyAny>>>,
}

impl Task {
    pub(crate) fn new(queue: Arc<ReadyQueue>, work: TaskFuture) -> Arc<Self> {
        Arc::new(Self {
            queue,
            work: Mutex::new(Some(work)),
            outcome: Mutex::default(),
            queued: AtomicBool::new(false),
            awaited: Mutex::default(),
        })
    }

    /// Queues the task for the reactor's next turn, which completes `awaited` with the outcome.
    pub(crate) fn start(self: &Arc<Self>, awaited: Py<PyAny>) {
        *lock(&self.awaited) = Some(awaited);
        self.queued.store(true, Ordering::SeqCst);
        self.queue.push(ReadyEvent::Task(self.clone()));
    }

    /// Polls the future, and returns whether it completed.
    pub(crate) fn run(self: &Arc<Self>) -> bool {
        self.queued.store(false, Ordering::SeqCst);
        let mut work = lock(&self.work);
        let Some(future) = work.as_mut() else {
            return false;
        };
        let waker = Waker::from(self.clone());
        let Poll::Ready(outcome) = future.as_mut().poll(&mut Context::from_waker(&waker)) else {
            return false;
        };
        *lock(&self.outcome) = Some(outcome);
        let finished = work.take();
        drop(work);
        drop(finished);
        true
    }

    pub(crate) fn complete(&self, py: Python<'_>) -> PyResult<()> {
        // Unlock first: while Python runs here, another thread may take the GIL to cancel the task.
        let awaited = lock(&self.awaited).take();
        if let Some(awaited) = awaited {
            let awaited = call(awaited.bind(py), ())?;
            if !awaited.is_none() && !call_method(&awaited, "done", ())?.is_truthy()? {
                call_method(&awaited, "set_result", (py.None(),))?;
            }
        }
        Ok(())
    }

    pub(crate) fn drop_all(&self) -> (Option<TaskFuture>, Option<DeferredResult>) {
        (lock(&self.work).take(), lock(&self.outcome).take())
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        if !self.queued.swap(true, Ordering::SeqCst) {
            self.queue.wake(ReadyEvent::Task(self.clone()));
        }
    }
}
