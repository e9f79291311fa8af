//! One of the library's futures, run by a reactor for a coroutine.

use super::task::{DeferredResult, Task};
use crate::errors::to_exception;
use crate::native::teardown::ConnectionOwner;
use pyo3::IntoPyObjectExt as _;
use pyo3::prelude::*;
use redismutex::{Error, RedisMutex};
use redismutex_core::sync::lock;
use std::sync::Arc;

/// A library call that a coroutine awaits. Python calls [`start`](Self::start), and later
/// [`result`](Self::result) or [`cancel`](Self::cancel).
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Operation {
    pub(super) task: Arc<Task>,
    // Declared last, so the connection is dropped after the task.
    pub(super) owner: Arc<ConnectionOwner<RedisMutex>>,
}

#[pymethods]
impl Operation {
    /// Queues the operation. `awaited` is a weak reference to the asyncio future that is completed
    /// when the operation ends. The caller must run `Reactor.turn` next.
    fn start(&self, awaited: Py<PyAny>) {
        self.task.start(awaited);
    }

    /// Cancels the operation, and releases any lock that it has acquired.
    fn cancel(&self) {
        // Unlock first, because dropping a Python object can run any code.
        let awaited = lock(&self.task.awaited).take();
        drop(awaited);
        let dropped = self.task.drop_all();
        if self.owner.is_in_this_process() {
            drop(dropped);
        } else {
            // In a forked child, a drop could block on a mutex that the parent had locked.
            std::mem::forget(dropped);
        }
    }

    fn result(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let outcome = lock(&self.task.outcome).take();
        outcome.map_or_else(|| Ok(py.None()), |make| make(py))
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        self.cancel();
    }
}

/// Defers the conversion of `result` until the GIL is held.
pub(crate) fn outcome<T, O>(
    result: Result<T, Error>,
    make: impl FnOnce(Python<'_>, T) -> PyResult<O> + Send + 'static,
) -> DeferredResult
where
    T: Send + 'static,
    O: for<'py> IntoPyObject<'py>,
{
    Box::new(move |py| match result {
        Ok(value) => make(py, value)?.into_py_any(py),
        Err(error) => Err(to_exception(py, &error)),
    })
}
