//! The parts of a `with` block that a signal handler must not interrupt.
//!
//! Python runs signal handlers between bytecodes, and a handler may raise, as a time limit does.
//! No handler runs inside Rust code, so the lock is released however the block ends.

use crate::callback::{call, call_method};
use crate::dropped::if_work_may_follow;
use crate::errors::is_ours;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyTuple};
use redismutex_core::sync::{Mutex, lock};

/// Base class of the context managers that hold a lock. A subclass has `_enter()`, `_leave(error)`
/// and `_give_back()`.
#[pyclass(frozen, subclass, weakref, module = "redismutex._core")]
pub(crate) struct Block;

#[pymethods]
impl Block {
    #[new]
    #[pyo3(signature = (*_args, **_options))]
    fn new(_args: &Bound<'_, PyTuple>, _options: Option<&Bound<'_, PyDict>>) -> Self {
        Self
    }

    fn __enter__(slf: Bound<'_, Self>) -> PyResult<Bound<'_, Self>> {
        unless_interrupted(&slf, call_method(&slf, "_enter", ()))?;
        Ok(slf)
    }

    fn __exit__(
        slf: &Bound<'_, Self>,
        _kind: &Bound<'_, PyAny>,
        error: &Bound<'_, PyAny>,
        _trace: &Bound<'_, PyAny>,
    ) -> PyResult<()> {
        unless_interrupted(slf, call_method(slf, "_leave", (error,)))
    }
}

/// Passes on the error in `done`. Releases the lock first unless the error is a `MutexError`,
/// because any other exception may have interrupted `_enter` or `_leave` halfway.
fn unless_interrupted(block: &Bound<'_, Block>, done: PyResult<Bound<'_, PyAny>>) -> PyResult<()> {
    let Err(error) = done else { return Ok(()) };
    if !is_ours(block.py(), &error) {
        // A failure here is ignored, so that `error` is the one raised.
        let _ = call_method(block, "_give_back", ());
    }
    Err(error)
}

/// Detects that the result of `acquire_lock` was dropped without being used in a `with` block. The
/// drop stores `hold` in `kept`, so that the thread keeps the lock until `release_lock()`, and
/// leaves it to expire otherwise. If an exception is propagating, the lock is released instead.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct UnenteredLock {
    hold: Py<PyAny>,
    reference: Py<PyAny>,
    /// The dictionary of the thread's holds. Its keys are weak references such as `reference`.
    kept: Py<PyDict>,
}

#[pymethods]
impl UnenteredLock {
    #[new]
    fn new(hold: Py<PyAny>, reference: Py<PyAny>, kept: Py<PyDict>) -> Self {
        Self { hold, reference, kept }
    }
}

impl UnenteredLock {
    fn keep(&self, py: Python<'_>) -> PyResult<()> {
        let hold = self.hold.bind(py);
        if hold.getattr(intern!(py, "is_kept"))?.is_truthy()? {
            self.kept.bind(py).set_item(&self.reference, hold)?;
            let leak = hold.getattr("inner")?.getattr("grant")?.getattr("leak")?;
            hold.setattr("pending_leak", Finalizer::new(leak.unbind()))?;
        }
        Ok(())
    }
}

impl Drop for UnenteredLock {
    fn drop(&mut self) {
        Python::attach(|py| {
            if !PyErr::occurred(py) {
                let _ = self.keep(py);
            }
        });
    }
}

/// Calls a function when this object is garbage-collected, unless `cancel` was called. It replaces
/// `__del__`, in which Python would swallow an exception from a signal handler.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Finalizer {
    work: Mutex<Option<Py<PyAny>>>,
    on_drop: Mutex<Option<Py<PyAny>>>,
}

#[pymethods]
impl Finalizer {
    #[new]
    fn new(work: Py<PyAny>) -> Self {
        Self { work: Mutex::new(Some(work)), on_drop: Mutex::default() }
    }

    /// Sets a function that a drop calls first, if the program may go on working after that. A true
    /// result cancels `work`.
    fn set_on_drop(&self, on_drop: Option<Py<PyAny>>) {
        let former = std::mem::replace(&mut *lock(&self.on_drop), on_drop);
        drop(former);
    }

    fn run(&self, py: Python<'_>) -> PyResult<()> {
        let work = lock(&self.work).take();
        work.map_or(Ok(()), |work| call(work.bind(py), ()).map(drop))
    }

    fn cancel(&self) {
        // Drop `work` after the mutex is unlocked, because dropping a Python object can run any
        // code.
        let work = lock(&self.work).take();
        drop(work);
    }
}

impl Drop for Finalizer {
    fn drop(&mut self) {
        if lock(&self.work).is_none() {
            return;
        }
        if let Some(on_drop) = self.on_drop.get_mut().take() {
            if_work_may_follow(|py| {
                if call(on_drop.bind(py), ())?.is_truthy()? {
                    self.cancel();
                }
                Ok(())
            });
        }
        Python::attach(|py| {
            // Set any propagating exception aside, so that `work` can run.
            let pending_error = PyErr::take(py);
            if let Err(error) = self.run(py) {
                error.write_unraisable(py, None);
            }
            if let Some(pending_error) = pending_error {
                pending_error.restore(py);
            }
        });
    }
}
