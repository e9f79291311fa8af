//! The core's `external` state machines as Python classes.

use super::request_runner::ClientReply;
use super::step::{Request, map, step_error, step_object};
use super::write::EarlyRelease;
use super::{Machine, own_leases};
use crate::convert::{HolderRecord, KeyBytes, RunPeriod, Seconds, holder_and_pause};
use crate::errors::{LOSS_BY_FORK, to_exception};
use crate::events::EventQueue;
use crate::settings::Settings;
use pyo3::prelude::*;
use redismutex::unstable::OwnerProcess;
use redismutex::{Error, Inspection, clock};
use redismutex_core::external;
use redismutex_core::machine::Subscription;
use redismutex_core::protocol::Fault;
use redismutex_core::sync::lock;

/// The clock that leases are measured by, in nanoseconds.
#[pyfunction]
pub(crate) fn now() -> u64 {
    clock::now().0
}

/// The same in seconds.
#[pyfunction]
pub(crate) fn now_seconds() -> f64 {
    now() as f64 / 1e9
}

/// The text of a fault that a wait retries. A young server fails no wait, and has its own warning.
pub(super) fn wait_fault(fault: Option<&Fault>) -> Option<String> {
    fault.filter(|fault| !fault.is_young_wait()).map(ToString::to_string)
}

/// The state machine that acquires a lock. Python sends its requests and passes back the replies.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Acquisition(Machine<external::Acquisition>);

#[pymethods]
impl Acquisition {
    #[new]
    fn new(
        py: Python<'_>,
        key: KeyBytes,
        token: &str,
        settings: Settings,
        has_scripts: bool,
        giver: Option<&str>,
    ) -> PyResult<Self> {
        let key = &key.0;
        let now = clock::now();
        let settings = settings.into();
        let started = match giver {
            Some(giver) => {
                external::Acquisition::adopt(key, giver, token, &settings, has_scripts, now)
            }
            None => external::Acquisition::new(key, token, &settings, has_scripts, now),
        };
        started.map(|started| Self(Machine::new(started))).map_err(|error| step_error(py, error))
    }

    /// Waits for the result of a single flight, or for its lock.
    #[staticmethod]
    fn join_flight(
        py: Python<'_>,
        key: KeyBytes,
        token: &str,
        settings: Settings,
    ) -> PyResult<Self> {
        let started =
            external::Acquisition::join_flight(&key.0, token, &settings.into(), clock::now());
        started.map(|started| Self(Machine::new(started))).map_err(|error| step_error(py, error))
    }

    /// The owner token. That of a share is longer than the token that was passed in.
    #[getter]
    fn token(&self) -> String {
        lock(&self.0).token().to_owned()
    }

    fn step<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let result = lock(&self.0).result().cloned();
        if let Some(result) = result {
            return step_object(py, Ok(external::Step::Done(&*result)));
        }
        let step = lock(&self.0).step(clock::now());
        step_object(py, map(step, |grant| Grant::new(grant, None)))
    }

    fn answered(&self, reply: ClientReply) {
        lock(&self.0).answered(clock::now(), reply.0);
    }

    fn warning(&self) -> Option<String> {
        lock(&self.0).warning()
    }

    fn awaits_young_server(&self) -> bool {
        lock(&self.0).awaits_young_server()
    }

    fn last_fault(&self) -> Option<String> {
        wait_fault(lock(&self.0).last_fault())
    }

    /// Ends the current wait, so that the next `step` asks the server. Python calls this when the
    /// lock may have become free.
    fn look(&self) {
        lock(&self.0).look(clock::now());
    }

    /// Keeps this acquisition out of the server's queue of waiters until `join_queue` is called.
    fn defer_queue(&self) {
        lock(&self.0).subscribed(clock::now(), Subscription::NoQueue);
    }

    /// Lets the next request join the queue. The waiter is woken through the Pub/Sub `channel`, or
    /// polls if that is `None`.
    fn join_queue(&self, channel: Option<&str>) {
        let stands = channel.map(|channel| Subscription::Stands(channel.into()));
        lock(&self.0).subscribed(clock::now(), stands.unwrap_or(Subscription::Impossible));
    }

    fn without_scripts(&self) {
        lock(&self.0).without_scripts(clock::now());
    }

    fn cleanup(&self) -> Option<Cleanup> {
        lock(&self.0).cleanup(clock::now()).map(|cleanup| Cleanup(Machine::new(cleanup)))
    }
}

/// The lease of a lock that is held through the user's client.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Grant {
    grant: external::Grant,
    #[pyo3(get)]
    due: Option<RunPeriod>,
    process: OwnerProcess,
}

impl Grant {
    pub(crate) fn new(grant: external::Grant, due: Option<RunPeriod>) -> Self {
        own_leases::add(grant.lease());
        Self { grant, due, process: OwnerProcess::here() }
    }

    /// From when its acquisition has counted the block time, if a young server has moved that.
    pub(super) fn resumed_at(&self) -> Option<redismutex_core::Instant> {
        self.grant.lease().resumed_at
    }
}

#[pymethods]
impl Grant {
    #[getter]
    fn token(&self) -> &str {
        self.grant.token()
    }

    #[getter]
    fn fence(&self) -> Option<u64> {
        self.grant.fence().map(u64::from)
    }

    fn remaining(&self) -> f64 {
        if self.process.is_here() { self.grant.remaining(clock::now()).as_secs_f64() } else { 0.0 }
    }

    /// The same as `remaining`, because this driver relies on a reply for the whole lease.
    fn valid_for(&self) -> f64 {
        self.remaining()
    }

    fn observe(&self, events: &EventQueue, lease: u64) {
        self.grant.observe(events.observer(lease));
    }

    fn keep_for(&self, min_hold: Seconds) {
        self.grant.keep_for(clock::now(), min_hold.0);
    }

    fn begin_release(&self) -> Option<EarlyRelease> {
        // A forked child may find the mutex of the lease locked.
        if !self.process.is_here() {
            return None;
        }
        self.grant.lease().begin_release(clock::now()).map(EarlyRelease)
    }

    fn on_timer(&self) -> Option<f64> {
        self.grant.on_timer(clock::now()).map(|delay| delay.as_secs_f64())
    }

    fn is_valid(&self) -> bool {
        self.process.is_here() && self.grant.is_valid(clock::now())
    }

    fn is_lost(&self) -> bool {
        !self.process.is_here() || self.grant.loss(clock::now()).is_some()
    }

    /// Why the lock is lost, for a message.
    fn loss(&self) -> Option<String> {
        if !self.process.is_here() {
            return Some(LOSS_BY_FORK.to_owned());
        }
        self.grant.loss(clock::now()).map(|reason| reason.to_string())
    }

    fn set_renewal(&self, renews: bool) {
        self.grant.set_renewal(renews);
    }

    fn renewal_due(&self) -> f64 {
        self.grant.renewal_due(clock::now()).as_secs_f64()
    }

    fn renew(&self) -> Extension {
        Extension(Machine::new(self.grant.renew()))
    }

    fn extend(&self, py: Python<'_>, expiry: Seconds) -> PyResult<Extension> {
        let started = self.grant.extend(expiry.0);
        started
            .map(|started| Extension(Machine::new(started)))
            .map_err(|error| step_error(py, error))
    }

    /// Ends this lease, and returns the acquisition of the read lock that replaces it.
    fn downgrade(&self, py: Python<'_>, renews: bool) -> PyResult<Acquisition> {
        let started = self.grant.downgrade(clock::now(), renews);
        started
            .map(|started| Acquisition(Machine::new(started)))
            .map_err(|error| step_error(py, error))
    }

    fn release(&self) -> Release {
        Release(Machine::new(self.grant.release(clock::now())))
    }

    fn note_end(&self, exit_code: u8, retries: bool) -> NoteEnd {
        NoteEnd(Machine::new(self.grant.note_end(exit_code).retries(retries)))
    }

    fn leak(&self) {
        // A forked child may find the mutex of the lease locked.
        if self.process.is_here() {
            self.grant.leak();
        }
    }
}

/// Records the exit code of a run of `once`.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct NoteEnd(Machine<external::NoteEnd>);

#[pymethods]
impl NoteEnd {
    fn step<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let step = lock(&self.0).step(clock::now());
        step_object(py, step)
    }

    fn answered(&self, reply: ClientReply) {
        lock(&self.0).answered(clock::now(), reply.0);
    }
}

/// The state machine that renews or extends a lease.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Extension(Machine<external::Extension>);

#[pymethods]
impl Extension {
    /// The next step. `Done` holds the seconds until the next renewal, or `None` if no renewal
    /// follows.
    fn step<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let step = lock(&self.0).step(clock::now());
        step_object(py, map(step, |next| next.map(|next| next.as_secs_f64())))
    }

    fn answered(&self, reply: ClientReply) {
        lock(&self.0).answered(clock::now(), reply.0);
    }
}

/// The state machine that releases a lock.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Release(Machine<external::Release>);

#[pymethods]
impl Release {
    fn step<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let step = lock(&self.0).step(clock::now());
        step_object(py, map(step, |()| None::<bool>))
    }

    fn answered(&self, reply: ClientReply) {
        lock(&self.0).answered(clock::now(), reply.0);
    }

    /// Returns a `Cleanup` with which the caller can finish this release in the background.
    fn cleanup(&self) -> Cleanup {
        Cleanup(Machine::new(lock(&self.0).cleanup()))
    }
}

/// Releases the lock and queue entry that a failed acquisition or release may have left.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Cleanup(pub(crate) Machine<external::Cleanup>);

#[pymethods]
impl Cleanup {
    /// Whether an unanswered acquire may still take the lock, even after a release has succeeded.
    #[getter]
    fn is_in_doubt(&self) -> bool {
        lock(&self.0).is_in_doubt()
    }

    fn step<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let step = lock(&self.0).step(clock::now());
        step_object(py, map(Ok(step), |()| None::<bool>))
    }

    fn answered(&self, reply: ClientReply) {
        lock(&self.0).answered(clock::now(), reply.0);
    }
}

/// Takes a lock away from its holder. The result is whether it was held.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct ForcedRelease(Machine<external::ForcedRelease>);

#[pymethods]
impl ForcedRelease {
    #[new]
    fn new(py: Python<'_>, key: KeyBytes) -> PyResult<Self> {
        let started = external::ForcedRelease::new(&key.0);
        started.map(|started| Self(Machine::new(started))).map_err(|error| step_error(py, error))
    }

    fn step<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let step = lock(&self.0).step();
        step_object(py, step)
    }

    fn answered(&self, reply: ClientReply) {
        lock(&self.0).answered(reply.0);
    }
}

#[pyfunction]
#[pyo3(signature = (key, caller=None))]
pub(crate) fn inspect(py: Python<'_>, key: KeyBytes, caller: Option<&str>) -> PyResult<Request> {
    external::inspect(&key.0, caller).map(Request).map_err(|error| step_error(py, error))
}

/// The error for a lock that was busy for `waited`, with the holder from the reply to `inspect`.
#[pyfunction]
pub(crate) fn busy_error(
    py: Python<'_>,
    key: KeyBytes,
    token: &str,
    waited: Seconds,
    min_hold: Seconds,
    reply: ClientReply,
) -> PyErr {
    let seen = external::inspected(&key.0, reply.0).ok().map(Inspection::from);
    let error = Error::of_busy(&key.0, waited.0).with_free_in(seen.as_ref(), token, min_hold.0);
    to_exception(py, &error.with_holder(seen, token, |holder| own_leases::holds(&key.0, holder)))
}

#[pyfunction]
pub(crate) fn inspected(
    py: Python<'_>,
    key: KeyBytes,
    reply: ClientReply,
) -> PyResult<(Option<HolderRecord>, bool)> {
    let seen = external::inspected(&key.0, reply.0).map_err(|error| step_error(py, error))?;
    Ok(holder_and_pause(Inspection::from(seen)))
}
