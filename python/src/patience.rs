//! The retries and the timeout of a `Lock`'s client.

use crate::convert::Seconds;
use pyo3::prelude::*;
use redismutex::clock;
use redismutex_core::protocol::Fault;
use redismutex_core::sync::{Mutex, lock};

/// How long the client of a `Lock` goes on in an outage. Each call hashes and reads it, which is
/// cheaper for an object than for a tuple of floats.
#[pyclass(frozen, from_py_object, module = "redismutex._core")]
#[derive(Clone, Copy)]
pub(crate) struct Patience(redismutex_core::Patience);

#[pymethods]
impl Patience {
    #[new]
    fn new(down: Seconds, loading: Seconds, longest: Seconds, silence: Option<Seconds>) -> Self {
        let patience = redismutex_core::Patience::new(down.0, longest.0, silence.map(|it| it.0));
        Self(patience.while_loading(loading.0))
    }
}

impl From<Patience> for redismutex_core::Patience {
    fn from(patience: Patience) -> Self {
        patience.0
    }
}

/// Decides whether a `Lock` repeats a call that has failed.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct ClientRetries(Mutex<redismutex_core::ClientRetries>);

#[pymethods]
impl ClientRetries {
    #[new]
    fn new(patience: Patience, elapsed: Seconds) -> Self {
        let started = clock::now().earlier(elapsed.0);
        Self(Mutex::new(redismutex_core::ClientRetries::new(patience.into(), started)))
    }

    fn go_on_after(&self, code: Option<&str>, is_timeout: bool) -> bool {
        let fault = code.map_or_else(|| Fault::unknown(""), Fault::of_server);
        let fault = if is_timeout { fault.timed_out() } else { fault };
        lock(&self.0).go_on_after(clock::now(), &fault)
    }
}
