//! Exactly one run in each period, over the user's own client.

use crate::convert::{KeyBytes, LastRunParts, When, noted_parts, seconds_of_ms};
use crate::external::{Cleanup, Grant};
use crate::reply::Told;
use crate::server::Settings;
use crate::step::{failed, map, shown};
use pyo3::prelude::*;
use redismutex::clock;
use redismutex_core::engine::lock;
use redismutex_core::external::{self, Begun};
use std::sync::Mutex;

/// A request to do the run of a period on its way.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Once(Mutex<external::Once>);

/// The lock of a run that has begun, or the run that had the turn and when the next one is due.
#[derive(IntoPyObject)]
enum Outcome {
    Run(Grant),
    Done((LastRunParts, f64)),
}

#[pymethods]
impl Once {
    #[new]
    fn new(
        py: Python<'_>,
        key: KeyBytes,
        token: &str,
        settings: Settings,
        when: When,
        retries: u32,
    ) -> PyResult<Self> {
        let schedule = when.schedule(py)?;
        let due_at = move |now_ms| schedule.due_at(now_ms).map_err(|error| error.to_string());
        let (due_at, tries) = (Box::new(due_at), retries.saturating_add(1));
        external::Once::new(&key.0, token, &settings.into(), due_at, tries, clock::now())
            .map(|begun| Self(Mutex::new(begun.max_late(when.max_late()))))
            .map_err(|error| failed(py, error))
    }

    /// Raises for a schedule that is invalid.
    #[staticmethod]
    fn check(py: Python<'_>, when: When) -> PyResult<()> {
        when.schedule(py).map(drop)
    }

    /// What to do next. Done with a `Grant`, or with the run that had the turn and when the next
    /// one is due.
    fn step<'py>(&self, py: Python<'py>, is_first: bool) -> PyResult<Bound<'py, PyAny>> {
        let step = lock(&self.0).step(clock::now(), is_first);
        let begun = map(step, |begun| match begun {
            Begun::Run { grant, due } => {
                Outcome::Run(Grant::new(grant, Some(seconds_of_ms(due.since_ms))))
            }
            Begun::Done { last, is_running, due } => {
                Outcome::Done((noted_parts(last, is_running), seconds_of_ms(due.next_ms)))
            }
        });
        shown(py, begun)
    }

    fn answered(&self, reply: Told) {
        lock(&self.0).answered(clock::now(), reply.0);
    }

    /// The lock may be free: the next step is a request.
    fn look(&self) {
        lock(&self.0).look(clock::now());
    }

    /// What gives back all that it brought about.
    fn cleanup(&self) -> Option<Cleanup> {
        lock(&self.0).cleanup(clock::now()).map(|cleanup| Cleanup(Mutex::new(cleanup)))
    }
}
