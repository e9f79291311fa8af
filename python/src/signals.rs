//! Waits that a signal handler or another thread can interrupt.

use crate::callback::{call, call_method};
use crate::errors::{log_warnings, to_exception};
use crate::interpreter::kept;
use pyo3::prelude::*;
use redismutex::{Error, blocking};
use redismutex_core::sync::may_enter_python;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How often a waiting thread takes the GIL to receive an exception from another thread. A call
/// that ends sooner never does.
const ASYNC_EXCEPTION_INTERVAL: Duration = Duration::from_millis(500);

thread_local! {
    /// The process id at the last check, and whether this was its main thread.
    static IS_MAIN: Cell<(u32, bool)> = const { Cell::new((0, false)) };
}

/// Whether this thread is the one that Python runs signal handlers on.
fn is_main_thread(py: Python<'_>) -> PyResult<bool> {
    let (known_for, is_main) = IS_MAIN.get();
    // The thread that forks is the main one of the child, so only a "no" can become outdated.
    if is_main || known_for == std::process::id() {
        return Ok(is_main);
    }
    let threading = py.import("threading")?;
    let current = call_method(&threading, "current_thread", ())?;
    let is_main = current.is(&call_method(&threading, "main_thread", ())?);
    IS_MAIN.set((std::process::id(), is_main));
    Ok(is_main)
}

/// Raises the exception that `PyThreadState_SetAsyncExc` has left for this thread, as the time
/// limits of Dramatiq and Prefect do. Python delivers it only while it runs bytecode. Then logs the
/// warnings, because one may say why this thread waits.
fn raise_async_exception(py: Python<'_>) -> PyResult<()> {
    // Under mod_wsgi, the thread may have attached to an interpreter that lacks the package.
    let Ok(run_bytecode) = kept(py, "run_bytecode") else { return Ok(()) };
    call(&run_bytecode, ())?;
    log_warnings(py)
}

/// Runs `wait` without the GIL. An exception from a signal handler or from another thread ends the
/// wait and is raised.
pub(crate) fn interruptible<T: Send>(
    py: Python<'_>,
    wait: impl FnOnce() -> Result<T, Error> + Send,
) -> PyResult<T> {
    interruptible_until(py, None, None, wait)
}

/// Like [`interruptible`], and also ends when another thread sets `cancelled`, or when the
/// Python function `check_stop` raises.
pub(crate) fn interruptible_until<T: Send>(
    py: Python<'_>,
    cancelled: Option<Arc<AtomicBool>>,
    check_stop: Option<Py<PyAny>>,
    wait: impl FnOnce() -> Result<T, Error> + Send,
) -> PyResult<T> {
    // Only the main thread gets signals. That test comes last, because it registers a foreign
    // thread with `threading`.
    let checks_each_wakeup = cancelled.is_some() || check_stop.is_some() || is_main_thread(py)?;
    // Shared, so that the last reference is dropped with the GIL.
    let check_stop = check_stop.map(Arc::new);
    let (outcome, interrupt) = py.detach(|| {
        let interrupt = Rc::new(Cell::new(None));
        let interrupt_of_check = interrupt.clone();
        let check_stop = check_stop.clone();
        let mut checked_at = Instant::now();
        let should_stop = move || {
            if cancelled.as_ref().is_some_and(|it| it.load(Ordering::Relaxed)) {
                return true;
            }
            let is_due = checked_at.elapsed() >= ASYNC_EXCEPTION_INTERVAL;
            if is_due {
                checked_at = Instant::now();
            } else if !checks_each_wakeup {
                return false;
            }
            may_enter_python();
            // A daemon thread may still wait while the interpreter shuts down.
            let checked = Python::try_attach(|py| {
                if is_due {
                    raise_async_exception(py)?;
                }
                if !checks_each_wakeup {
                    return Ok(());
                }
                py.check_signals()?;
                check_stop.as_ref().map(|check| call(check.bind(py), ())).transpose()?;
                log_warnings(py)
            });
            let Some(Err(error)) = checked else { return false };
            interrupt_of_check.set(Some(error));
            true
        };
        let outcome = match checks_each_wakeup {
            true => blocking::interruptible(should_stop, wait),
            false => blocking::interruptible_every(ASYNC_EXCEPTION_INTERVAL, should_stop, wait),
        };
        (outcome, interrupt.take())
    });
    match interrupt {
        // Dropping `outcome` releases a lock that was acquired meanwhile.
        Some(error) => Err(error),
        None => log_warnings(py).and_then(|()| outcome.map_err(|error| to_exception(py, &error))),
    }
}
