//! The classes and functions that `redismutex/_interpreter.py` keeps for the extension.

use pyo3::prelude::*;

const ATTRIBUTE_OF_SYS: &str = concat!("_redismutex_", env!("CARGO_PKG_VERSION"));

/// The package's class or function `name`.
///
/// A `static` cannot hold it, because each interpreter in a process (mod_wsgi) has its own. An
/// import would load the package again if `sys.modules` has dropped it.
pub(crate) fn kept<'py>(py: Python<'py>, name: &str) -> PyResult<Bound<'py, PyAny>> {
    py.import("sys")?.getattr(ATTRIBUTE_OF_SYS)?.get_item(name)
}
