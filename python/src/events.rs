//! Carries the core's events about leases and waits to the threads that log them.

use crate::convert::Seconds;
use pyo3::prelude::*;
use redismutex_core::engine::{EventKind, Observer};
use redismutex_core::machine::LossReason;
use redismutex_core::sync::{Mutex, lock};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

/// A change in the state of the lease with this number.
#[derive(IntoPyObject)]
struct EventRecord {
    lease: u64,
    /// `failing`, `recovered` or `lost`.
    kind: &'static str,
    /// For `failing` and `lost`: the error of the last renewal, if it failed.
    fault: String,
    /// For `lost`: why, in the words of `LockLost`.
    cause: String,
    /// For `failing`: the seconds until the lock is lost.
    left: f64,
}

/// The events of all observed leases of a process, in order.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct EventQueue(&'static (Sender<EventRecord>, Mutex<Receiver<EventRecord>>));

#[pymethods]
impl EventQueue {
    #[new]
    fn new() -> Self {
        let (sender, receiver) = channel();
        // Leaked, because dropping a channel takes a lock that a forked child may find held.
        Self(Box::leak(Box::new((sender, Mutex::new(receiver)))))
    }

    /// The next event; `None` if there is none within `timeout`. Only a thread that this process
    /// has started may wait here, because on macOS a thread's parker does not survive a fork.
    fn next(&self, py: Python<'_>, timeout: Seconds) -> Option<EventRecord> {
        py.detach(|| lock(&self.0.1).recv_timeout(timeout.0).ok())
    }
}

impl EventQueue {
    /// An observer that queues the changes of a lease, but not each renewal or repeated failure.
    pub(crate) fn observer(&self, lease: u64) -> Observer {
        let sender = &self.0.0;
        let is_failing = AtomicBool::new(false);
        Box::new(move |event| {
            let changes_to = |failing| is_failing.swap(failing, Ordering::Relaxed) != failing;
            let (kind, fault, left) = match event {
                EventKind::RenewalFailed { fault, left } if !left.is_zero() && changes_to(true) => {
                    ("failing", fault.to_string(), left.as_secs_f64())
                }
                EventKind::Renewed if changes_to(false) => ("recovered", String::new(), 0.0),
                EventKind::Lost { reason: LossReason::Expired(Some(fault)), .. } => {
                    ("lost", fault.to_string(), 0.0)
                }
                EventKind::Lost { .. } => ("lost", String::new(), 0.0),
                _ => return,
            };
            let cause = match event {
                EventKind::Lost { reason, .. } => reason.to_string(),
                _ => String::new(),
            };
            // The receiver is never dropped.
            let _ = sender.send(EventRecord { lease, kind, fault, cause, left });
        })
    }
}

/// The faults of the waits on one connection. It does not keep the connection open.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct WaitFaults(pub(crate) std::sync::Weak<redismutex_core::engine::WaitFaults>);

#[pymethods]
impl WaitFaults {
    fn all(&self) -> Option<Vec<(Vec<u8>, String)>> {
        let faults = self.0.upgrade()?.all().into_iter();
        // A young server fails no wait, and has a warning of its own.
        let faults = faults.filter(|(_, fault)| !fault.is_young_wait());
        Some(faults.map(|(key, fault)| (key.as_bytes().to_vec(), fault.message)).collect())
    }
}
