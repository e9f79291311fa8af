//! What to log while decorated functions run without their locks.

use crate::convert::KeyBytes;
use pyo3::prelude::*;
use redismutex::{Key, clock};
use redismutex_core::machine;
use redismutex_core::sync::{Mutex, lock};

#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct SkipLog(Mutex<machine::SkipLog>);

#[pymethods]
impl SkipLog {
    #[new]
    fn new() -> Self {
        Self(Mutex::default())
    }

    fn skipped(&self, key: KeyBytes) -> bool {
        lock(&self.0).skipped(&Key::new(&key.0), clock::now())
    }

    fn locked(&self, key: KeyBytes, shares_server: bool) -> bool {
        lock(&self.0).locked(&Key::new(&key.0), clock::now(), shares_server)
    }

    #[getter]
    fn last_skipped(&self) -> Option<Vec<u8>> {
        lock(&self.0).last_skipped().map(|key| key.as_bytes().to_vec())
    }
}
