//! The mutex of one event loop, and its guard.

mod guard_cell;
pub(crate) mod operation;
pub(crate) mod reactor;
mod task;

use super::guard::guard_class;
use super::mutex::mutex_methods;
use super::ownership::{Ownership, OwnershipCell};
use super::teardown::ConnectionOwner;
use crate::convert::Seconds;
use crate::dropped::DropAction;
use crate::errors::{already_released, to_exception};
use crate::settings::ServerSettings;
use guard_cell::GuardCell;
use operation::{Operation, outcome};
use pyo3::prelude::*;
use reactor::Reactor;
use redismutex::{Error, Guard, Key, RedisMutex};
use std::sync::Arc;
use task::{DeferredResult, ReadyQueue, Task};

/// Lets a mutex and its guards run futures on their event loop, and keeps their connection open.
#[derive(Clone)]
struct MutexContext {
    queue: Arc<ReadyQueue>,
    owner: Arc<ConnectionOwner<RedisMutex>>,
}

impl MutexContext {
    fn spawn(&self, work: impl Future<Output = DeferredResult> + Send + 'static) -> Operation {
        Operation { task: Task::new(self.queue.clone(), Box::pin(work)), owner: self.owner.clone() }
    }
}

/// A connection that an event loop drives.
#[pyclass(frozen, weakref, module = "redismutex._core")]
pub(crate) struct AsyncMutex {
    mutex: RedisMutex,
    // Declared last, so that the connection is dropped after `mutex`.
    context: MutexContext,
}

macro_rules! run {
    ($py:ident, $context:expr, $call:expr, $convert:expr) => {
        $context.spawn(async move { outcome($call.await, $convert) }).into_py_any($py)
    };
    ($py:ident, $context:expr, $call:expr, $convert:expr, $check_stop:ident) => {{
        let _: Option<Py<PyAny>> = $check_stop;
        run!($py, $context, $call, $convert)
    }};
}

mutex_methods!(AsyncMutex, RedisMutex, run, {
    #[new]
    fn new(
        py: Python<'_>,
        reactor: &Reactor,
        server: ServerSettings,
        expiry: Option<Seconds>,
    ) -> PyResult<Self> {
        let builder = server.builder(expiry);
        let mutex = reactor.build(builder).map_err(|error| to_exception(py, &error))?;
        let owner = Arc::new(ConnectionOwner::new(mutex.clone()));
        Ok(Self { mutex, context: MutexContext { queue: reactor.queue.clone(), owner } })
    }

    /// Whether this process still releases locks of this connection in the background.
    fn is_releasing(&self) -> bool {
        self.context.owner.is_in_this_process() && redismutex::unstable::is_releasing(&self.mutex)
    }
});

guard_class!(AsyncGuard, Guard, {
    fn lost(&self) -> Operation {
        let lost = self.lease().lost();
        self.context.spawn(async move {
            lost.await;
            outcome(Ok(()), |py, ()| Ok(py.None()))
        })
    }

    fn extend(&self, py: Python<'_>, expiry: Seconds) -> PyResult<Operation> {
        self.check_ownership(py)?;
        let cell = self.cell.clone();
        let key = self.key.clone();
        Ok(self.context.spawn(async move {
            unless_released(key, cell.with(async |guard| guard.extend(expiry.0).await).await)
        }))
    }

    fn extend_timed(&self, py: Python<'_>, expiry: Seconds) -> PyResult<Operation> {
        self.check_ownership(py)?;
        let cell = self.cell.clone();
        let key = self.key.clone();
        Ok(self.context.spawn(async move {
            unless_released(key, cell.with(async |guard| guard.extend_timed(expiry.0).await).await)
        }))
    }

    /// Turns the write lock into a read lock, with a new `value` and `fence`.
    fn downgrade(&self, py: Python<'_>) -> PyResult<Operation> {
        self.check_ownership(py)?;
        let cell = self.cell.clone();
        let key = self.key.clone();
        let ownership = self.ownership.clone();
        Ok(self.context.spawn(async move {
            let downgraded = cell.with_slot(async move |slot| {
                let Some(writer) = slot.take() else { return Ok(()) };
                let pending = ownership.begin_downgrade();
                pending.finish(writer.downgrade().await, slot)
            });
            unless_released(key, downgraded.await)
        }))
    }

    /// Records the exit code of a run of `once`.
    fn note_end(&self, py: Python<'_>, exit_code: u8, retries: bool) -> PyResult<Operation> {
        self.check_ownership(py)?;
        let cell = self.cell.clone();
        let key = self.key.clone();
        Ok(self.context.spawn(async move {
            unless_released(
                key,
                cell.with(async |guard| guard.note_end_with(exit_code, retries).await).await,
            )
        }))
    }

    fn release(&self, py: Python<'_>) -> PyResult<Operation> {
        self.drop_rule.reset();
        self.check_ownership(py)?;
        let cell = self.cell.clone();
        let key = self.key.clone();
        Ok(self.context.spawn(async move {
            let Some(guard) = cell.take().await else { return unless_released(key, None) };
            unless_released(key, Some(guard.release().await))
        }))
    }

    /// Releases `guards` of this guard's connection together. The result is the exception of each,
    /// or `None`.
    fn release_all(&self, py: Python<'_>, guards: Vec<Py<Self>>) -> PyResult<Operation> {
        guards.iter().for_each(|guard| guard.get().drop_rule.reset());
        let mut cells = Vec::new();
        for guard in guards {
            guard.get().check_ownership(py)?;
            cells.push((guard.get().cell.clone(), guard.get().key.clone()));
        }
        Ok(self.context.spawn(async move {
            let mut taken = Vec::new();
            let mut keys = Vec::new();
            for (cell, key) in cells {
                let guard = cell.take().await;
                keys.push((key, guard.is_some()));
                taken.extend(guard);
            }
            let mut results = redismutex::unstable::release_all(taken).await.into_iter();
            let ends = keys.into_iter().map(move |(key, was_held)| {
                unless_released(key, if was_held { results.next() } else { None })
            });
            outcome(Ok(ends), |py, ends| Ok(ends.map(|end| end(py).err()).collect::<Vec<_>>()))
        }))
    }

    fn leak(&self) {
        self.drop_rule.reset();
        if self.context.owner.is_in_this_process() {
            self.cell.leak();
        }
    }

    /// Releases the lock in the background, if it is still held.
    fn give_back(&self) {
        self.drop_rule.reset();
        if self.context.owner.is_in_this_process() {
            self.cell.drop_guard();
        }
    }
});

impl AsyncGuard {
    fn change(&self, _: Python<'_>, change: impl FnOnce(&mut Guard) + Send + 'static) {
        self.cell.change(Box::new(change));
    }
}

impl Drop for AsyncGuard {
    fn drop(&mut self) {
        if !self.context.owner.is_in_this_process() {
            self.cell.forget();
        } else if self.drop_action() == DropAction::LeaveToExpire {
            self.cell.leak();
        }
    }
}

/// The outcome of a call on a guard. A `result` of `None` means that the guard was released.
fn unless_released(key: Key, result: Option<Result<(), Error>>) -> DeferredResult {
    match result {
        Some(result) => outcome(result, |py, ()| Ok(py.None())),
        None => Box::new(move |py| Err(already_released(py, &key))),
    }
}
