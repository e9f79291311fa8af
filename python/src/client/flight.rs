//! Stores the result of a single flight.

use super::request_runner::ClientReply;
use super::step::{map, step_error, step_object};
use crate::convert::{KeyBytes, Seconds};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use redismutex::clock;
use redismutex_core::engine::lock;
use redismutex_core::external;
use std::sync::Mutex;

/// Python's `ComputedResult`: the owner token, the result, its ttl, and how long to retry.
#[derive(FromPyObject)]
pub(crate) struct ComputedResult(String, PyBackedBytes, Seconds, Seconds);

impl ComputedResult {
    /// The state machine that stores this result, for either transport.
    pub(crate) fn store(&self, py: Python<'_>, key: &KeyBytes) -> PyResult<external::StoreResult> {
        let Self(token, result, ttl, timeout) = self;
        external::StoreResult::new(&key.0, token, result, ttl.0, clock::now() + timeout.0)
            .map_err(|error| step_error(py, error))
    }
}

/// The state machine that stores a result through the user's client.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct StoreResult(Mutex<external::StoreResult>);

#[pymethods]
impl StoreResult {
    #[new]
    fn new(py: Python<'_>, key: KeyBytes, computed: ComputedResult) -> PyResult<Self> {
        computed.store(py, &key).map(Mutex::new).map(Self)
    }

    fn step<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let step = lock(&self.0).step(clock::now());
        step_object(py, map(step, |()| None::<bool>))
    }

    fn answered(&self, reply: ClientReply) {
        lock(&self.0).answered(clock::now(), reply.0);
    }
}
