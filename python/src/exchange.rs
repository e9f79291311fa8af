//! One request over the user's own client, as Python sees it.

use crate::reply::Told;
use crate::step::Request;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use redismutex_core::engine::lock;
use redismutex_core::external::{self, KnownDialect, Reply, Task};
use redismutex_core::protocol::Arg;
use std::sync::{Arc, Mutex};

type Words<'py> = Vec<Bound<'py, PyBytes>>;

/// What the server of a client understands, as far as is known. One for all requests of a client.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Dialect(Arc<KnownDialect>);

#[pymethods]
impl Dialect {
    #[new]
    fn new(has_scripts: bool) -> Self {
        let without = KnownDialect::without_scripts;
        Self(Arc::new(if has_scripts { KnownDialect::default() } else { without() }))
    }

    /// Whether waiters can stand in the server's queue.
    #[getter]
    fn has_queue(&self) -> bool {
        self.0.has_queue()
    }

    /// Returns a new fallback once: what it costs, and what the server said.
    fn take_warning(&self) -> Option<String> {
        self.0.take_warning().map(|warning| warning.to_string())
    }
}

/// A script to be run.
#[pyclass(frozen, get_all, module = "redismutex._core")]
pub(crate) struct Run {
    /// The script in full, to be sent by `EVAL`; `None`: the server may know its digest.
    source: Option<&'static str>,
    digest: &'static str,
    /// KEYS; the first is the lock.
    keys: Vec<Py<PyBytes>>,
    /// ARGV.
    args: Vec<Py<PyBytes>>,
}

/// A command to be sent if this owner token stands under the lock's key, in one step with looking.
#[pyclass(frozen, get_all, module = "redismutex._core")]
pub(crate) struct Change {
    lock: Py<PyBytes>,
    token: Py<PyBytes>,
    words: Vec<Py<PyBytes>>,
    /// Where the lock lasts for that many milliseconds, nothing needs to be sent.
    unless_lasting: Option<u64>,
}

/// What Python has to do: a script, a command's words, or a change.
#[derive(IntoPyObject)]
pub(crate) enum Todo<'py> {
    Run(Run),
    Send(Words<'py>),
    Change(Change),
}

/// One request on its way.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Exchange(Mutex<external::Exchange>);

#[pymethods]
impl Exchange {
    #[new]
    fn new(dialect: &Dialect, request: &Request) -> Self {
        Self(Mutex::new(external::Exchange::new(request.0.clone(), dialect.0.clone())))
    }

    /// What to do next; `None`: this object is the reply, to be handed to `answered`.
    fn step<'py>(&self, py: Python<'py>) -> Option<Todo<'py>> {
        let exchange = lock(&self.0);
        let request = exchange.request();
        let bytes = |text: &[u8]| PyBytes::new(py, text).unbind();
        Some(match exchange.step()? {
            Task::Run { script, in_full } => Todo::Run(Run {
                source: in_full.then(|| script.source()),
                digest: script.digest(),
                keys: request.keys_of(*script).map(bytes).collect(),
                args: request.args_of(*script).map(|arg: Arg<'_>| bytes(&arg.to_bytes())).collect(),
            }),
            Task::Send(words) => Todo::Send(words.iter().map(|it| PyBytes::new(py, it)).collect()),
            Task::Change { token, command, unless_lasting } => Todo::Change(Change {
                lock: bytes(request.keys.lock.as_bytes()),
                token: bytes(token.as_bytes()),
                words: command.iter().map(|it| bytes(it)).collect(),
                unless_lasting: unless_lasting.map(|left| left.as_millis() as u64),
            }),
        })
    }

    /// What came of it.
    fn answered(&self, reply: Told) {
        lock(&self.0).answered(reply.0);
    }
}

impl Exchange {
    pub(crate) fn reply(&self) -> Reply {
        lock(&self.0).reply()
    }
}
