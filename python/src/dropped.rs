//! A guard that is garbage collected while it holds its lock: see `_runtime/dropped.py` and
//! `_holding/truth_tests.py`.

use crate::callback::call;
use crate::native::teardown::is_exiting;
use pyo3::intern;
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

/// An instruction of Python code: the address of its code object, and its offset in that.
#[derive(PartialEq)]
struct Instruction {
    code: usize,
    offset: isize,
}

impl Instruction {
    /// The instruction that runs `depth` frames above the innermost one, if there is such a frame.
    fn running(get_frame: &Bound<'_, PyAny>, depth: usize) -> Option<Self> {
        let py = get_frame.py();
        let frame = call(get_frame, (depth,)).ok()?;
        let code = frame.getattr(intern!(py, "f_code")).ok()?.as_ptr().addr();
        let offset = frame.getattr(intern!(py, "f_lasti")).ok()?.extract().ok()?;
        Some(Self { code, offset })
    }
}

/// Made by a `__bool__`. Calls `work` if the instruction that has called that method drops this
/// object. Any other drop runs no Python code, which could swallow a signal handler's exception.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct TruthTest {
    /// `sys._getframe`, which an import would find more slowly.
    get_frame: Py<PyAny>,
    test: Option<Instruction>,
    work: Py<PyAny>,
}

#[pymethods]
impl TruthTest {
    #[new]
    fn new(get_frame: Bound<'_, PyAny>, work: Py<PyAny>) -> Self {
        Self { test: Instruction::running(&get_frame, 1), get_frame: get_frame.unbind(), work }
    }
}

impl Drop for TruthTest {
    fn drop(&mut self) {
        Python::attach(|py| {
            if self.test.is_some()
                && !PyErr::occurred(py)
                && self.test == Instruction::running(self.get_frame.bind(py), 0)
                && let Err(error) = call(self.work.bind(py), ())
            {
                error.write_unraisable(py, None);
            }
        });
    }
}
