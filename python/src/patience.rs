//! The retries and the timeout of a `Lock`'s client.

use crate::convert::Seconds;
use pyo3::prelude::*;
use redismutex::clock;
use redismutex_core::engine::lock;
use redismutex_core::protocol::Fault;
use std::sync::Mutex;

/// Python's `Patience`.
#[derive(FromPyObject)]
pub(crate) struct Patience(Seconds, Seconds, Option<Seconds>);

impl From<Patience> for redismutex_core::Patience {
    fn from(Patience(retries, longest, silence): Patience) -> Self {
        Self::new(retries.0, longest.0, silence.map(|it| it.0))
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
