//! The mechanism of the Python package `redismutex`.
//!
//! Knows: Python objects on one side, the library on the other, and how to wait without holding the
//! interpreter. Must not know: what users see. Names, defaults and manners are Python's, in
//! `python/redismutex`; the rules are the library's.

mod asynchronous;
mod block;
mod blocking;
mod convert;
mod errors;
mod exchange;
mod external;
mod held;
mod kept;
mod once;
mod operation;
mod place;
mod private_server;
mod reactor;
mod reply;
mod server;
mod signals;
mod step;
mod task;

use pyo3::prelude::*;

#[pymodule(gil_used = false)]
mod _core {
    use super::*;

    #[pymodule_export]
    use super::asynchronous::{AsyncGuard, AsyncMutex};
    #[pymodule_export]
    use super::block::{Block, Finalizer, Unentered};
    #[pymodule_export]
    use super::blocking::{Guard, Mutex};
    #[pymodule_export]
    use super::exchange::{Change, Dialect, Exchange, Run};
    #[pymodule_export]
    use super::external::{
        Acquisition, Cleanup, Extension, ForcedRelease, Grant, NoteEnd, Release, inspect,
        inspected, now,
    };
    #[pymodule_export]
    use super::kept::settle;
    #[pymodule_export]
    use super::once::Once;
    #[pymodule_export]
    use super::operation::Operation;
    #[pymodule_export]
    use super::private_server::PrivateServer;
    #[pymodule_export]
    use super::reactor::Reactor;
    #[pymodule_export]
    use super::reply::Fault;
    #[pymodule_export]
    use super::server::{unquote_url, url_address};
    #[pymodule_export]
    use super::step::{Done, Request};

    #[pymodule_init]
    fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
        let seconds = [
            ("DEFAULT_BLOCK_TIME", redismutex_core::DEFAULT_BLOCK_TIME),
            ("DEFAULT_DELAY", redismutex_core::DEFAULT_DELAY),
            ("DEFAULT_EXPIRY", redismutex_core::DEFAULT_EXPIRY),
            ("SHORTEST_DELAY", redismutex_core::SHORTEST_DELAY),
            ("SHORTEST_EXPIRY", redismutex_core::SHORTEST_EXPIRY),
            ("LONGEST", redismutex_core::LONGEST),
        ];
        for (name, time) in seconds {
            module.add(name, time.as_secs_f64())?;
        }
        module.add("__version__", env!("CARGO_PKG_VERSION"))
    }
}
