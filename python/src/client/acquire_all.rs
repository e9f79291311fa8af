//! The locks of several keys, over the user's own client.

use super::operations::Grant;
use crate::convert::KeyBytes;
use crate::errors::exception;
use crate::settings::Settings;
use pyo3::IntoPyObjectExt as _;
use pyo3::prelude::*;
use redismutex::clock;
use redismutex_core::machine::{self, AcquireAllStep as Step};
use redismutex_core::sync::{Mutex, lock};

/// The state machine that acquires the locks of all keys, or of none.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct AcquireAll(Mutex<machine::AcquireAll>);

#[pymethods]
impl AcquireAll {
    #[new]
    fn new(py: Python<'_>, keys: Vec<KeyBytes>, settings: Settings) -> PyResult<Self> {
        let keys: Vec<_> = keys.into_iter().map(|key| key.0).collect();
        machine::AcquireAll::new(&keys, &settings.into(), clock::now())
            .map(|started| Self(Mutex::new(started.one_by_one())))
            .map_err(|message| exception(py, "MutexConfigError", message.to_owned(), None))
    }

    /// The name of the next action with its arguments; `None` at the end.
    fn step(&self, py: Python<'_>, held: usize) -> PyResult<Py<PyAny>> {
        let step = lock(&self.0).step(clock::now(), held);
        match step {
            Step::Acquire { index, wait, renew, .. } => {
                ("acquire", index, wait.block_time.as_secs_f64(), renew).into_py_any(py)
            }
            Step::Extend { count, expiry } => {
                ("extend", count, expiry.as_secs_f64()).into_py_any(py)
            }
            Step::SetRenewal { count, renew: false } => ("stop_renewal", count).into_py_any(py),
            Step::Verify => ("verify",).into_py_any(py),
            Step::Release => ("release",).into_py_any(py),
            Step::Done => Ok(py.None()),
            Step::TryAll | Step::SetRenewal { .. } => unreachable!("keys are acquired one by one"),
        }
    }

    fn acquired(&self, grant: &Grant) {
        if let Some(resumed_at) = grant.resumed_at() {
            lock(&self.0).resume_at(resumed_at);
        }
    }

    fn failed(&self, server_answers: bool) {
        lock(&self.0).failed(server_answers);
    }
}
