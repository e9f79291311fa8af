//! A guard that is garbage collected while it holds its lock: see `_runtime/dropped.py`.

use crate::callback::call;
use crate::errors::key_object;
use crate::interpreter::kept;
use crate::native::teardown::is_exiting;
use pyo3::prelude::*;
use redismutex::Key;
use std::sync::atomic::{AtomicBool, Ordering};

/// What becomes of the lock of a dropped guard.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DropAction {
    Release,
    LeaveToExpire,
}

/// What a guard does if the program drops it. The default is a silent release.
#[derive(Default)]
pub(crate) struct DropRule {
    logs: AtomicBool,
    expires: AtomicBool,
}

impl DropRule {
    pub(crate) fn set_logs(&self, logs: bool) {
        self.logs.store(logs, Ordering::Relaxed);
    }

    pub(crate) fn set_expires(&self, expires: bool) {
        self.expires.store(expires, Ordering::Relaxed);
    }

    /// Call this when the program ends the guard itself.
    pub(crate) fn reset(&self) {
        self.set_logs(false);
        self.set_expires(false);
    }

    /// Logs the drop of the guard of `key`, and returns what to do with its lock.
    pub(crate) fn apply(&self, key: &Key, is_held: impl FnOnce() -> bool) -> DropAction {
        let (action, log) = if self.expires.load(Ordering::Relaxed) {
            (DropAction::LeaveToExpire, "log_expiring_guard")
        } else if self.logs.load(Ordering::Relaxed) {
            (DropAction::Release, "log_dropped_guard")
        } else {
            return DropAction::Release;
        };
        let log = |py: Python<'_>| call(&kept(py, log)?, (key_object(py, key),)).map(drop);
        if is_held() && if_work_may_follow(log) { action } else { DropAction::Release }
    }
}

/// Calls `on_drop`, unless the program cannot have meant to keep the guard. A guard that an
/// exception drops on its way has reached no variable, and at exit no work follows. Returns whether
/// it did.
pub(crate) fn if_work_may_follow(on_drop: impl FnOnce(Python<'_>) -> PyResult<()>) -> bool {
    Python::attach(|py| {
        let may_follow = !PyErr::occurred(py) && !is_exiting(py);
        if may_follow && let Err(error) = on_drop(py) {
            error.write_unraisable(py, None);
        }
        may_follow
    })
}
