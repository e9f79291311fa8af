//! One request through the user's client, and its reply.

use super::Machine;
use super::step::Request;
use crate::errors::exception;
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyInt, PyList, PyString};
use redismutex::{clock, unstable};
use redismutex_core::external::{self, KnownDialect, Reply, Task};
use redismutex_core::protocol::{self, Value};
use redismutex_core::sync::lock;
use std::sync::Arc;

type CommandArgs<'py> = Vec<Bound<'py, PyBytes>>;

/// Which scripts and commands the server accepts, as learned from its refusals. All requests of one
/// client share this object.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Dialect(Arc<KnownDialect>);

#[pymethods]
impl Dialect {
    #[new]
    fn new(has_scripts: bool) -> Self {
        let without = KnownDialect::without_scripts;
        Self(Arc::new(if has_scripts { KnownDialect::default() } else { without() }))
    }

    #[getter]
    fn has_queue(&self) -> bool {
        self.0.has_queue()
    }

    #[getter]
    fn has_run_scripts(&self) -> bool {
        self.0.has_run_scripts()
    }

    /// Returns a warning if a refusal has forced a fallback to simpler commands. Each warning is
    /// returned only once.
    fn take_warning(&self) -> Option<String> {
        self.0.take_warning().map(|warning| warning.to_string())
    }
}

/// The server processes that have answered the acquires of one pool.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct KnownServers(Arc<external::KnownServers>);

#[pymethods]
impl KnownServers {
    #[new]
    fn new(address: String, hosts: Option<Vec<String>>) -> Self {
        let is_local = hosts.is_some_and(|all| all.iter().all(|it| unstable::is_local_host(it)));
        Self(Arc::new(external::KnownServers::new(address, is_local)))
    }

    fn check(&self, py: Python<'_>, after_restart: Option<&str>) -> PyResult<Option<UptimeCheck>> {
        let after_restart = match after_restart {
            Some(word) => word.parse().map_err(PyValueError::new_err)?,
            None => unstable::after_restart_of_environment()
                .map_err(|message| exception(py, "MutexConfigError", message, None))?
                .unwrap_or_default(),
        };
        Ok(external::UptimeCheck::new(self.0.clone(), after_restart).map(UptimeCheck))
    }
}

/// Makes an acquire wait at a server that has just started.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct UptimeCheck(external::UptimeCheck);

/// A Lua script call for Python to send.
#[pyclass(frozen, get_all, module = "redismutex._core")]
pub(crate) struct Run {
    source: &'static str,
    /// The SHA-1 digest of `source`.
    digest: &'static str,
    /// Whether to send `EVAL` instead of `EVALSHA`.
    in_full: bool,
    /// Whether the reply must not be decoded as text.
    is_binary: bool,
    /// The first key is the lock.
    keys: Vec<Py<PyBytes>>,
    args: Vec<Py<PyBytes>>,
}

/// A command to send only if the lock's key holds `token`, checked atomically.
#[pyclass(frozen, get_all, module = "redismutex._core")]
pub(crate) struct Change {
    lock: Py<PyBytes>,
    token: Py<PyBytes>,
    words: Vec<Py<PyBytes>>,
    /// Skip the command if the key's PTTL is at least this.
    unless_lasting: Option<u64>,
}

/// What the user's client must send next: a script, a raw command or a compare-and-set.
#[derive(IntoPyObject)]
pub(crate) enum ClientAction<'py> {
    Run(Run),
    Send(CommandArgs<'py>),
    Change(Change),
}

/// One request, which is repeated with simpler commands if the server refuses a script.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct RequestRunner(Machine<external::ClientRequest>);

#[pymethods]
impl RequestRunner {
    #[new]
    fn new(dialect: &Dialect, request: &Request, check: Option<&UptimeCheck>) -> Self {
        let exchange = external::ClientRequest::new(request.0.clone(), dialect.0.clone());
        Self(Machine::new(match check {
            Some(check) => exchange.checking(check.0.clone(), clock::now()),
            None => exchange,
        }))
    }

    fn warning(&self) -> Option<String> {
        lock(&self.0).warning().map(str::to_owned)
    }

    /// The next command to send. `None` means that the exchange is finished, and can be passed as
    /// the reply to the operation's `answered`.
    fn step<'py>(&self, py: Python<'py>) -> Option<ClientAction<'py>> {
        let exchange = lock(&self.0);
        let request = exchange.request();
        // Safe under the mutex: a new `bytes` starts no garbage collection, and keeps the GIL.
        let bytes = |text: &[u8]| PyBytes::new(py, text).unbind();
        Some(match exchange.step()? {
            Task::Run { script, in_full } => {
                let (source, digest) = exchange.source_and_digest(*script);
                ClientAction::Run(Run {
                    source,
                    digest,
                    in_full: *in_full,
                    is_binary: script.has_binary_reply(),
                    keys: request.keys_of(*script).map(bytes).collect(),
                    args: exchange.args_of(*script).map(|arg| bytes(&arg.to_bytes())).collect(),
                })
            }
            Task::Send(words) => {
                ClientAction::Send(words.iter().map(|it| PyBytes::new(py, it)).collect())
            }
            Task::Change { token, command, unless_lasting } => ClientAction::Change(Change {
                lock: bytes(request.keys.lock.as_bytes()),
                token: bytes(token.as_bytes()),
                words: command.iter().map(|it| bytes(it)).collect(),
                unless_lasting: unless_lasting.map(|left| left.as_millis() as u64),
            }),
        })
    }

    fn answered(&self, reply: ClientReply) {
        lock(&self.0).answered(clock::now(), reply.0);
    }
}

/// An error, passed to `answered` instead of a reply.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Fault(protocol::Fault);

#[pymethods]
impl Fault {
    #[staticmethod]
    fn of_server(error: &str) -> Self {
        Self(protocol::Fault::of_server(error))
    }

    /// A fault such as a broken connection, after which the request may or may not have run.
    #[staticmethod]
    fn unknown(why: &str) -> Self {
        Self(protocol::Fault::unknown(why))
    }

    #[staticmethod]
    fn timeout(why: &str) -> Self {
        Self(protocol::Fault::unknown(why).timed_out())
    }

    fn is_refused_login(&self) -> bool {
        self.0.is_refused_login()
    }

    fn is_acl_denial(&self) -> bool {
        self.0.is_acl_denial()
    }

    fn is_command_refusal(&self) -> bool {
        self.0.is_command_refusal()
    }
}

/// The argument of `answered`. Python passes a Redis reply, a `Fault`, or a finished
/// `RequestRunner`.
pub(crate) struct ClientReply(pub(crate) Reply);

impl<'py> FromPyObject<'_, 'py> for ClientReply {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, 'py, PyAny>) -> PyResult<Self> {
        if let Ok(exchange) = object.cast::<RequestRunner>() {
            return Ok(Self(lock(&exchange.get().0).reply()));
        }
        match object.cast::<Fault>() {
            Ok(fault) => Ok(Self(Err(fault.get().0.clone()))),
            Err(_) => value(&object).map(Ok).map(Self),
        }
    }
}

fn value(reply: &Bound<'_, PyAny>) -> PyResult<Value> {
    if reply.is_none() {
        return Ok(Value::Nil);
    }
    if let Ok(bytes) = reply.cast::<PyBytes>() {
        return Ok(Value::Bytes(bytes.as_bytes().to_vec()));
    }
    if let Ok(text) = reply.cast::<PyString>() {
        return Ok(Value::Bytes(text.to_cow()?.into_owned().into_bytes()));
    }
    if reply.cast::<PyInt>().is_ok() {
        return Ok(Value::Int(reply.extract()?));
    }
    if let Ok(list) = reply.cast::<PyList>() {
        return list.iter().map(|item| value(&item)).collect::<PyResult<_>>().map(Value::List);
    }
    Err(PyTypeError::new_err(format!("a Redis reply cannot be a {}", reply.get_type().name()?)))
}
