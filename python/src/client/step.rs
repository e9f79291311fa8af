//! The core's `Step` as Python objects.

use crate::errors::to_exception;
use pyo3::IntoPyObjectExt as _;
use pyo3::prelude::*;
use redismutex_core::external::{Error, Step};
use redismutex_core::protocol;
use redismutex_core::sync::may_enter_python;

pub(crate) fn step_error(py: Python<'_>, error: Error) -> PyErr {
    to_exception(py, &error.into())
}

/// A step of a state machine that needs the server. Python executes it with an `RequestRunner`.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Request(pub(crate) protocol::Request);

/// The last step of a state machine, with its result.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Done {
    #[pyo3(get)]
    value: Py<PyAny>,
}

/// Converts `step` to what Python must do next: send a `Request`, wait for a float of seconds, or
/// stop at `Done`.
pub(crate) fn step_object<'py, T: IntoPyObject<'py>>(
    py: Python<'py>,
    step: Result<Step<T>, Error>,
) -> PyResult<Bound<'py, PyAny>> {
    may_enter_python();
    match step.map_err(|error| step_error(py, error))? {
        Step::Ask(request) => Ok(Bound::new(py, Request(request))?.into_any()),
        Step::Wait(delay) => Ok(delay.as_secs_f64().into_pyobject(py)?.into_any()),
        Step::Done(value) => Ok(Bound::new(py, Done { value: value.into_py_any(py)? })?.into_any()),
    }
}

pub(crate) fn map<T, U>(
    step: Result<Step<T>, Error>,
    change: impl FnOnce(T) -> U,
) -> Result<Step<U>, Error> {
    Ok(match step? {
        Step::Ask(request) => Step::Ask(request),
        Step::Wait(delay) => Step::Wait(delay),
        Step::Done(value) => Step::Done(change(value)),
    })
}
