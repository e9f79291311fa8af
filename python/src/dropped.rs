//! Logs a guard that is garbage collected while it holds its lock: see `_runtime/dropped.py`.

use crate::native::teardown::is_exiting;
use pyo3::prelude::*;

/// Calls `log`, unless the program cannot have meant to keep the guard. A guard that an exception
/// drops on its way has reached no variable, and at exit no work follows.
pub(crate) fn log_drop(log: impl FnOnce(Python<'_>) -> PyResult<()>) {
    Python::attach(|py| {
        if !PyErr::occurred(py)
            && !is_exiting(py)
            && let Err(error) = log(py)
        {
            error.write_unraisable(py, None);
        }
    });
}
