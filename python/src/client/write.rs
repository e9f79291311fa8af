//! Stores and invalidates the result of a single flight.

use super::request_runner::ClientReply;
use super::step::{map, step_error, step_object};
use crate::convert::{KeyBytes, Seconds};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use redismutex::clock;
use redismutex_core::engine::lock;
use redismutex_core::external;
use redismutex_core::protocol::flight;
use std::sync::Mutex;

/// Python's `ComputedResult`: the owner token, the result and its ttl.
#[derive(FromPyObject)]
pub(crate) struct ComputedResult(String, PyBackedBytes, Seconds);

/// The state machine that stores a result, or without one invalidates, for either transport.
pub(crate) fn result_write(
    py: Python<'_>,
    key: &KeyBytes,
    computed: Option<ComputedResult>,
    timeout: Seconds,
) -> PyResult<external::ResultWrite> {
    let timeout_at = clock::now() + timeout.0;
    let write = match computed {
        Some(ComputedResult(token, result, ttl)) => {
            external::ResultWrite::store(&key.0, &token, &result, ttl.0, timeout_at)
        }
        None => external::ResultWrite::invalidate(&key.0, timeout_at),
    };
    write.map_err(|error| step_error(py, error))
}

/// How long a single flight with this `expiry` waits, unless `block_time` is set.
#[pyfunction]
pub(crate) fn flight_block_time(expiry: Seconds) -> f64 {
    flight::default_block_time(expiry.0).as_secs_f64()
}

/// The state machine that changes a stored result through the user's client.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct ResultWrite(Mutex<external::ResultWrite>);

#[pymethods]
impl ResultWrite {
    #[new]
    fn new(
        py: Python<'_>,
        key: KeyBytes,
        computed: Option<ComputedResult>,
        timeout: Seconds,
    ) -> PyResult<Self> {
        result_write(py, &key, computed, timeout).map(Mutex::new).map(Self)
    }

    fn step<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let step = lock(&self.0).step(clock::now());
        step_object(py, map(step, |()| None::<bool>))
    }

    fn answered(&self, reply: ClientReply) {
        lock(&self.0).answered(clock::now(), reply.0);
    }
}
