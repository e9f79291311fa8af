//! Exactly one run in each period, over the user's own client.

use super::Machine;
use super::operations::{Cleanup, Grant, wait_fault};
use super::request_runner::ClientReply;
use super::step::{map, step_error, step_object};
use crate::convert::{DoneRecord, KeyBytes, LastRunRecord, ScheduleArgs, Seconds, seconds_of_ms};
use crate::settings::Settings;
use pyo3::prelude::*;
use redismutex::clock;
use redismutex_core::external::{self, OnceOutcome};
use redismutex_core::sync::lock;
use std::time::SystemTime;

/// The state machine that claims the run of a period, unless the period has had its run.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Once(Machine<external::Once>);

/// The grant for this period's run, or the last run and the next due time.
#[derive(IntoPyObject)]
enum OnceResult {
    Run(Grant),
    Done(DoneRecord),
}

#[pymethods]
impl Once {
    #[new]
    #[pyo3(signature = (key, token, settings, when, retries, retry_delay))]
    fn new(
        py: Python<'_>,
        key: KeyBytes,
        token: &str,
        settings: Settings,
        when: ScheduleArgs,
        retries: u32,
        retry_delay: Option<Seconds>,
    ) -> PyResult<Self> {
        let schedule = when.schedule(py)?;
        let due_at = move |now_ms| schedule.due_at(now_ms).map_err(|error| error.to_string());
        let due_at = Box::new(due_at);
        let tries = retries.saturating_add(1);
        external::Once::new(&key.0, token, &settings.into(), due_at, tries, clock::now())
            .map(|started| {
                let started =
                    started.guessing(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
                let started = started.max_late(when.max_late()).lasting(when.is_lasting);
                Self(Machine::new(match retry_delay {
                    Some(Seconds(delay)) => started.retry_delay(delay),
                    None => started,
                }))
            })
            .map_err(|error| step_error(py, error))
    }

    #[staticmethod]
    fn check(py: Python<'_>, when: ScheduleArgs) -> PyResult<()> {
        when.schedule(py).map(drop)
    }

    fn step<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let step = lock(&self.0).step(clock::now());
        let end = lock(&self.0).period_end();
        let started = map(step, |started| match started {
            OnceOutcome::Run { grant, due } => {
                OnceResult::Run(Grant::new(grant, Some((seconds_of_ms(due.since_ms), end.0))))
            }
            OnceOutcome::Done { last, is_running, due } => {
                let last = LastRunRecord::of_stored(last, is_running);
                let left = clock::now().until(end).as_secs_f64();
                OnceResult::Done(DoneRecord { last, next: seconds_of_ms(due.next_ms), left })
            }
        });
        step_object(py, started)
    }

    fn awaits_young_server(&self) -> bool {
        lock(&self.0).awaits_young_server()
    }

    fn last_fault(&self) -> Option<String> {
        wait_fault(lock(&self.0).last_fault())
    }

    fn answered(&self, reply: ClientReply) {
        lock(&self.0).answered(clock::now(), reply.0);
    }

    /// Ends the current wait, so that the next `step` asks the server. Python calls this when the
    /// lock may have become free.
    fn look(&self) {
        lock(&self.0).look(clock::now());
    }

    fn cleanup(&self) -> Option<Cleanup> {
        lock(&self.0).cleanup(clock::now()).map(|cleanup| Cleanup(Machine::new(cleanup)))
    }
}
