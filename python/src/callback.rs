//! Calls from Rust into Python code. Use these instead of PyO3's `call` methods.
//!
//! Before 3.14, a finalizing Python ends each daemon thread that asks for the GIL with
//! `pthread_exit`. In glibc that unwinds the stack, which drops Python objects without the GIL and
//! aborts the process at PyO3's `catch_unwind`. So such a thread is parked until the process ends.
//! PyO3 does the same, but only where it takes the GIL itself.

use pyo3::BoundObject as _;
use pyo3::prelude::*;
use pyo3::types::{PyString, PyTuple};
use redismutex_core::sync::may_enter_python;
use std::{hint, mem, thread};

pub(crate) fn call<'py>(
    function: &Bound<'py, PyAny>,
    arguments: impl IntoPyObject<'py, Target = PyTuple>,
) -> PyResult<Bound<'py, PyAny>> {
    may_enter_python();
    // Converted first, so that the frames below the guard have nothing to drop.
    let arguments = arguments.into_pyobject(function.py()).map_err(Into::into)?.into_bound();
    guarded(&|| function.call1(&arguments))
}

/// Reads an attribute that may be a descriptor of the program's.
pub(crate) fn attribute<'py>(
    object: &Bound<'py, PyAny>,
    name: &Bound<'py, PyString>,
) -> PyResult<Bound<'py, PyAny>> {
    may_enter_python();
    guarded(&|| object.getattr(name))
}

fn guarded<T>(call: &dyn Fn() -> T) -> T {
    let guard = ParkOnThreadExit;
    // PyO3 declares that Python never unwinds, so an inlined call would bypass the guard.
    let result = hint::black_box(call)();
    mem::forget(guard);
    result
}

pub(crate) fn call_method<'py, T>(
    object: &Bound<'py, T>,
    name: &str,
    arguments: impl IntoPyObject<'py, Target = PyTuple>,
) -> PyResult<Bound<'py, PyAny>> {
    call(&object.as_any().getattr(name)?, arguments)
}

struct ParkOnThreadExit;

impl Drop for ParkOnThreadExit {
    fn drop(&mut self) {
        // A panic goes on unwinding, and becomes a Python exception.
        while !thread::panicking() {
            thread::park();
        }
    }
}
