//! The Python frontend of the private server. `redismutex/local.py` supplies the callbacks.

use crate::callback::call_method;
use crate::errors::exception;
use pyo3::prelude::*;
use redismutex::unstable::local::{self, Error, Frontend, Launch, LocalServer, StopOutcome};
use std::ffi::OsString;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::time::Duration;

/// Spawns and sleeps in Python, so that gevent's patches apply and signal handlers run.
struct PythonFrontend<'py>(Python<'py>);

impl<'py> PythonFrontend<'py> {
    fn callbacks(&self) -> PyResult<Bound<'py, PyModule>> {
        self.0.import("redismutex.local")
    }
}

impl Frontend for PythonFrontend<'_> {
    const FORCE_STOP: &'static str = "stop_local_server(force=True)";

    fn launch(&self, launch: &Launch<'_>) -> io::Result<bool> {
        let Launch { wrapper, command, environment, directory, log } = launch;
        let arguments = (wrapper, command, environment, directory, log.as_raw_fd());
        Ok(call_method(&self.callbacks()?, "_launch", arguments)?.is_truthy()?)
    }

    fn sleep(&self, duration: Duration) -> io::Result<()> {
        call_method(&self.0.import("time")?, "sleep", (duration.as_secs_f64(),))?;
        Ok(self.0.check_signals()?)
    }

    fn blocking<T: Send>(&self, io: impl FnOnce() -> T + Send) -> T {
        self.0.detach(io)
    }
}

/// The functions with which `redismutex.local` finds, starts and stops the private Redis server.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct PrivateServer;

#[pymethods]
impl PrivateServer {
    #[staticmethod]
    fn socket(py: Python<'_>) -> PyResult<OsString> {
        Ok(open(py)?.socket().into())
    }

    #[staticmethod]
    fn ensure_running(py: Python<'_>) -> PyResult<Option<String>> {
        open(py)?.ensure_running().map_err(|error| to_exception(py, error))
    }

    #[staticmethod]
    fn stop(py: Python<'_>, force: bool) -> PyResult<bool> {
        match open(py)?.stop(force).map_err(|error| to_exception(py, error))? {
            StopOutcome::Stopped => Ok(true),
            StopOutcome::NotRunning => Ok(false),
            StopOutcome::InUse(held) => {
                let count = held.len();
                let example = &held[0];
                let stop = PythonFrontend::FORCE_STOP;
                let message = format!(
                    "the private server is in use, locks held: {count} ({example:?} is one). To \
                     stop it anyway: {stop}"
                );
                Err(exception(py, "MutexError", message, None))
            }
        }
    }

    #[staticmethod]
    fn program(py: Python<'_>) -> PyResult<OsString> {
        let program = local::program_on_path();
        program.map(Into::into).ok_or_else(|| to_exception(py, Error::NoProgram))
    }

    #[staticmethod]
    fn pids(directory: PathBuf) -> Vec<i32> {
        local::server_pids(&directory)
    }
}

/// The server of the pytest fixture.
#[pyclass(module = "redismutex._core")]
pub(crate) struct TestServer(Option<redismutex::TestServer>);

#[pymethods]
impl TestServer {
    #[new]
    fn new(py: Python<'_>, program: PathBuf) -> PyResult<Self> {
        let started = py.detach(|| redismutex::TestServer::start_program(&program));
        let unavailable =
            |error: io::Error| to_exception(py, Error::Unavailable(error.to_string()));
        Ok(Self(Some(started.map_err(unavailable)?)))
    }

    /// Empty after `stop`.
    fn url(&self) -> &str {
        self.0.as_ref().map_or("", redismutex::TestServer::url)
    }

    fn stop(&mut self) {
        self.0 = None;
    }
}

fn open(py: Python<'_>) -> PyResult<LocalServer<PythonFrontend<'_>>> {
    LocalServer::open(PythonFrontend(py)).map_err(|error| to_exception(py, error))
}

fn to_exception(py: Python<'_>, error: Error) -> PyErr {
    let class = match error {
        // If a Python callback raised, this conversion restores its exception.
        Error::Io(error) => return error.into(),
        Error::Directory(_) | Error::NoProgram => "MutexConfigError",
        Error::Unavailable(_) => "MutexUnavailableError",
    };
    exception(py, class, error.to_string(), None)
}
