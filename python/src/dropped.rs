//! A guard that is garbage collected while it holds its lock: see `_runtime/dropped.py` and
//! `_holding/truth_tests.py`.

use crate::callback::call;
use crate::native::teardown::is_exiting;
use pyo3::prelude::*;
use pyo3::{ffi, intern};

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

/// The innermost frame that runs Python code, if there is one.
///
/// A destructor must not ask `sys._getframe(0)`. While a function that C code has called drops its
/// variables, Python 3.12 and newer answer that with uninitialized memory.
#[expect(unsafe_code, reason = "PyO3 has no wrapper for this function")]
fn current_frame(py: Python<'_>) -> Option<Bound<'_, PyAny>> {
    // SAFETY: `py` proves that the thread is attached. The result is a borrowed reference, or null.
    unsafe { Bound::from_borrowed_ptr_or_opt(py, ffi::PyEval_GetFrame().cast()) }
}

/// An instruction of Python code: the address of its code object, and its offset in that.
#[derive(PartialEq)]
struct Instruction {
    code: usize,
    offset: isize,
}

impl Instruction {
    /// The instruction that is running.
    fn current(py: Python<'_>) -> Option<Self> {
        Self::of(&current_frame(py)?)
    }

    /// The instruction that has called the running function.
    fn calling(py: Python<'_>) -> Option<Self> {
        Self::of(&current_frame(py)?.getattr(intern!(py, "f_back")).ok()?)
    }

    fn of(frame: &Bound<'_, PyAny>) -> Option<Self> {
        let py = frame.py();
        let code = frame.getattr(intern!(py, "f_code")).ok()?.as_ptr().addr();
        let offset = frame.getattr(intern!(py, "f_lasti")).ok()?.extract().ok()?;
        Some(Self { code, offset })
    }
}

/// Made by a `__bool__`. Calls `work` if the instruction that has called that method drops this
/// object. Any other drop runs no Python code, which could swallow a signal handler's exception.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct TruthTest {
    test: Option<Instruction>,
    work: Py<PyAny>,
}

#[pymethods]
impl TruthTest {
    #[new]
    fn new(py: Python<'_>, work: Py<PyAny>) -> Self {
        Self { test: Instruction::calling(py), work }
    }
}

impl Drop for TruthTest {
    fn drop(&mut self) {
        Python::attach(|py| {
            if self.test.is_some()
                && !PyErr::occurred(py)
                && self.test == Instruction::current(py)
                && let Err(error) = call(self.work.bind(py), ())
            {
                error.write_unraisable(py, None);
            }
        });
    }
}
