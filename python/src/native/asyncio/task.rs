//! The library's futures as tasks, and the queue through which they wake the event loop.

use super::reactor::{IoEvent, LoopNotifier};
use crate::callback::{call, call_method};
use pyo3::prelude::*;
use redismutex::unstable::{Turn, WorkQueue};
use redismutex_core::sync::{Mutex, lock, rank};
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
pub(crate) type ReadyQueue = WorkQueue<ReadyEvent, LoopNotifier>;

/// Runs the queued work and ends `turn`. Returns the tasks that have finished.
pub(crate) fn run_ready(
    turn: Turn<'_, ReadyEvent, LoopNotifier>,
    mut serve: impl FnMut(IoEvent),
) -> Vec<Arc<Task>> {
    let mut finished = Vec::new();
    for _ in 0..ROUNDS {
        let events = turn.take();
        if events.is_empty() {
            break;
        }
        for event in events {
            match event {
                ReadyEvent::Task(task) => finished.extend(task.run().then_some(task)),
                ReadyEvent::Io(event) => serve(event),
            }
        }
    }
    finished
}

/// The calls of Python at the end of a turn. A signal handler can raise in any of them, and none
/// may be lost for that, since nothing would ever repeat it.
pub(crate) struct TurnEnd<'py> {
    py: Python<'py>,
    error: Option<PyErr>,
}

impl<'py> TurnEnd<'py> {
    pub(crate) fn new(py: Python<'py>) -> Self {
        Self { py, error: None }
    }

    /// Runs `step`, which must be idempotent. After an exception it runs once more.
    pub(crate) fn run(&mut self, step: impl Fn() -> PyResult<()>) {
        for _ in 0..2 {
            let Err(error) = step() else { return };
            // As in `finally`, a later exception carries the earlier one.
            if let Some(earlier) = self.error.take()
                && !earlier.value(self.py).is(error.value(self.py))
            {
                let _ = error.value(self.py).setattr("__context__", earlier.value(self.py));
            }
            self.error = Some(error);
        }
    }

    /// Completes the Python futures of the `finished` tasks. Then raises any step's exception.
    pub(crate) fn complete(mut self, finished: &[Arc<Task>]) -> PyResult<()> {
        let py = self.py;
        for task in finished {
            // Unlock first: while Python runs, another thread may take the GIL to cancel the task.
            let awaited = lock(&task.awaited).take();
            if let Some(awaited) = awaited {
                self.run(|| set_result(awaited.bind(py)));
            }
        }
        self.run(|| crate::errors::log_warnings(py));
        self.error.map_or(Ok(()), Err)
    }
}

/// Completes the future behind the weak `reference`, unless it is gone or done.
fn set_result(reference: &Bound<'_, PyAny>) -> PyResult<()> {
    let future = call(reference, ())?;
    if !future.is_none() && !call_method(&future, "done", ())?.is_truthy()? {
        call_method(&future, "set_result", (reference.py().None(),))?;
    }
    Ok(())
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
        self.queue.push_before_turn(ReadyEvent::Task(self.clone()));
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

    pub(crate) fn drop_all(&self) -> (Option<TaskFuture>, Option<DeferredResult>) {
        (lock(&self.work).take(), lock(&self.outcome).take())
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        if !self.queued.swap(true, Ordering::SeqCst) {
            self.queue.push(ReadyEvent::Task(self.clone()));
        }
    }
}
