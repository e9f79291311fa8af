//! Where the private server is and how it is started, as the command line has it.

use pyo3::prelude::*;
use redismutex_core::private_server as agreed;
use std::ffi::OsString;

/// What is agreed on about the private server of a user.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct PrivateServer;

#[pymethods]
impl PrivateServer {
    #[classattr]
    const VARIABLE: &str = agreed::VARIABLE;
    #[classattr]
    const LOCK: &str = agreed::LOCK;
    #[classattr]
    const SOCKET: &str = agreed::SOCKET;
    #[classattr]
    const LOG: &str = agreed::LOG;
    #[classattr]
    const PROGRAMS: [&str; 2] = agreed::PROGRAMS;
    #[classattr]
    const OPTIONS: [&str; 12] = agreed::OPTIONS;
    #[classattr]
    const SCOPE: [&str; 3] = agreed::SCOPE;
    #[classattr]
    const LINGERING: &str = agreed::LINGERING;

    /// Its directory. `own`: the value of `VARIABLE`; `user`: the number of the user.
    #[staticmethod]
    fn directory(own: Option<OsString>, user: u32) -> OsString {
        agreed::directory(own, user).into()
    }

    /// Where earlier releases kept it, by the values of `XDG_RUNTIME_DIR` and `TMPDIR`.
    #[staticmethod]
    fn former_directories(
        runtime_dir: Option<OsString>,
        temp_dir: Option<OsString>,
        user: u32,
    ) -> Vec<OsString> {
        let directories = agreed::former_directories(runtime_dir, temp_dir, user);
        directories.into_iter().map(Into::into).collect()
    }
}
