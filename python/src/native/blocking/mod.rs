//! The blocking mutex and its guard.

mod guard_cell;

use super::guard::guard_class;
use super::mutex::mutex_methods;
use super::ownership::{Ownership, OwnershipCell};
use super::teardown::{ConnectionOwner, release_in_background};
use crate::convert::Seconds;
use crate::dropped::DropAction;
use crate::errors::{already_released, not_held, to_exception};
use crate::settings::ServerSettings;
use crate::signals::{interruptible, interruptible_until};
use guard_cell::{FinishFn, GuardCell};
use pyo3::prelude::*;
use redismutex::{Error, blocking, unstable};
use redismutex_core::engine::HoldMode;
use std::sync::Arc;

/// Keeps the connection open while a mutex or one of its guards lives.
#[derive(Clone)]
struct MutexContext {
    owner: Arc<ConnectionOwner<blocking::RedisMutex>>,
}

/// A native connection.
#[pyclass(frozen, weakref, module = "redismutex._core")]
pub(crate) struct Mutex {
    mutex: blocking::RedisMutex,
    // Declared last, so that the connection is dropped after `mutex`.
    context: MutexContext,
}

macro_rules! run {
    ($py:ident, $context:expr, $call:expr, $convert:expr) => {
        call($py, || $call, $convert, None)
    };
    ($py:ident, $context:expr, $call:expr, $convert:expr, $check_stop:ident) => {
        call($py, || $call, $convert, $check_stop)
    };
}

fn call<T: Send>(
    py: Python<'_>,
    call: impl FnOnce() -> Result<T, Error> + Send,
    convert: impl FnOnce(Python<'_>, T) -> PyResult<Py<PyAny>>,
    check_stop: Option<Py<PyAny>>,
) -> PyResult<Py<PyAny>> {
    convert(py, interruptible_until(py, None, check_stop, call)?)
}

mutex_methods!(Mutex, blocking::RedisMutex, run, {
    #[new]
    fn new(py: Python<'_>, server: ServerSettings, expiry: Option<Seconds>) -> PyResult<Self> {
        let built = server.builder(expiry).into_blocking().build();
        let mutex = built.map_err(|error| to_exception(py, &error))?;
        let owner = Arc::new(ConnectionOwner::new(mutex.clone()));
        Ok(Self { mutex, context: MutexContext { owner } })
    }
});

guard_class!(Guard, blocking::Guard, {
    /// Waits up to `seconds` for the lock to be lost, and returns whether it was.
    fn lost_within(&self, py: Python<'_>, seconds: Seconds) -> PyResult<bool> {
        py.check_signals()?;
        Ok(self.is_lost() || py.detach(|| self.lease().lost_within(seconds.0)))
    }

    fn extend(&self, py: Python<'_>, expiry: Seconds) -> PyResult<()> {
        self.with_guard(py, move |guard| guard.extend(expiry.0))
    }

    fn extend_timed(&self, py: Python<'_>, expiry: Seconds) -> PyResult<()> {
        self.with_guard(py, move |guard| guard.extend_timed(expiry.0))
    }

    /// Turns the write lock into a read lock, with a new `value` and `fence`.
    fn downgrade(&self, py: Python<'_>) -> PyResult<()> {
        let ownership = self.ownership.clone();
        self.with_slot(py, move |slot| {
            let Some(writer) = slot.take() else { return Ok(()) };
            ownership.begin_downgrade().finish(writer.downgrade(), slot)
        })
    }

    /// Records the exit code of a run of `once`.
    fn note_end(&self, py: Python<'_>, exit_code: u8, retries: bool) -> PyResult<()> {
        self.with_guard(py, move |guard| guard.note_end_with(exit_code, retries))
    }

    fn release(&self, py: Python<'_>) -> PyResult<()> {
        self.check_ownership(py)?;
        let was_held = interruptible(py, || self.cell.finish(blocking::Guard::release))?;
        if was_held { Ok(()) } else { Err(already_released(py, &self.key)) }
    }

    /// Releases `guards` of one connection together. Returns the exception of each, or `None`.
    #[staticmethod]
    fn release_all(py: Python<'_>, guards: Vec<Py<Self>>) -> PyResult<Vec<Option<PyErr>>> {
        guards.iter().try_for_each(|guard| guard.get().check_ownership(py))?;
        let were_held = interruptible(py, || release_together(&guards))?;
        let failures = guards.into_iter().zip(were_held).map(|(guard, was_held)| match was_held {
            Ok(true) => None,
            Ok(false) => Some(already_released(py, &guard.get().key)),
            Err(error) => Some(to_exception(py, &error)),
        });
        Ok(failures.collect())
    }

    fn leak(&self, py: Python<'_>) {
        self.finish(py, |guard| {
            guard.leak();
            Ok(())
        });
    }

    /// Releases the lock in the background, if it is still held.
    fn give_back(&self, py: Python<'_>) {
        self.finish(py, |mut guard| {
            guard.set_mode(HoldMode::Guard);
            release_in_background(guard);
            Ok(())
        });
    }
});

impl Guard {
    /// Applies `change`, which does not wait, as soon as no other call uses the guard.
    fn change(
        &self,
        py: Python<'_>,
        change: impl Fn(&mut blocking::Guard) + Copy + Send + 'static,
    ) {
        let set = move |slot: &mut Option<blocking::Guard>| {
            slot.iter_mut().for_each(change);
            Ok(())
        };
        // Giving up the GIL is slow beside busy threads, so do it only to wait for the guard.
        if self.cell.if_unused(set).is_none() {
            let _ = py.detach(move || self.cell.with(set));
        }
    }

    fn with_guard(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&mut blocking::Guard) -> Result<(), Error> + Send + 'static,
    ) -> PyResult<()> {
        self.with_slot(py, |slot| slot.as_mut().map_or(Ok(()), work))
    }

    /// Like `with_guard`, for `work` that may take or replace the guard.
    fn with_slot(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&mut Option<blocking::Guard>) -> Result<(), Error> + Send + 'static,
    ) -> PyResult<()> {
        self.check_ownership(py)?;
        let cancelled = Some(self.cell.finishing());
        let was_held = interruptible_until(py, cancelled, None, || self.cell.with(work))?;
        if was_held { Ok(()) } else { Err(not_held(py, &self.key)) }
    }

    /// Passes the guard to `finish`, except in a forked child or after a release.
    fn finish(&self, py: Python<'_>, finish: FinishFn) {
        if self.context.owner.is_in_this_process() {
            let _ = py.detach(|| self.cell.finish(finish));
        }
    }
}

/// For each of `guards`, whether it was still held, or why its release failed.
fn release_together(guards: &[Py<Guard>]) -> Result<Vec<Result<bool, Error>>, Error> {
    let mut places = Vec::new();
    let mut taken = Vec::new();
    let mut were_held = Vec::new();
    for (place, guard) in guards.iter().enumerate() {
        were_held.push(guard.get().cell.finish_with(blocking::Guard::release, |guard| {
            places.push(place);
            taken.push(guard);
            Ok(())
        }));
    }
    for (place, released) in places.into_iter().zip(unstable::release_all_blocking(taken)?) {
        were_held[place] = released.map(|()| true);
    }
    Ok(were_held)
}

impl Drop for Guard {
    fn drop(&mut self) {
        match self.cell.take() {
            Some(guard) if !self.context.owner.is_in_this_process() => std::mem::forget(guard),
            Some(guard) if !guard.is_timed() => match self.drop_action() {
                DropAction::Release => release_in_background(guard),
                DropAction::LeaveToExpire => guard.leak(),
            },
            _ => {}
        }
    }
}
