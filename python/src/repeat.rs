//! The core's rules of a leader and of a repeating job, for either transport.

use crate::convert::{ScheduleArgs, Seconds};
use pyo3::prelude::*;
use redismutex::clock;
use redismutex_core::Instant;
use redismutex_core::machine::{self, AttemptOutcome, JobRules};
use redismutex_core::sync::{Mutex, lock};

/// Each method that is named after an outcome returns the seconds until the next attempt, or `None`
/// to stop.
#[pyclass(frozen, module = "redismutex._core")]
pub(crate) struct Repeat(Mutex<machine::Repeat>);

impl Repeat {
    fn after(&self, outcome: AttemptOutcome) -> Option<f64> {
        lock(&self.0).after(clock::now(), outcome).map(|delay| delay.as_secs_f64())
    }
}

#[pymethods]
impl Repeat {
    #[staticmethod]
    fn leader(retry_delay: Option<Seconds>) -> Self {
        Self(Mutex::new(machine::Repeat::retrying_leader(retry_delay.map(|it| it.0))))
    }

    #[staticmethod]
    fn job(
        py: Python<'_>,
        when: ScheduleArgs,
        retries: u32,
        retry_delay: Option<Seconds>,
    ) -> PyResult<Self> {
        let rules = when.schedule(py)?.retries(retries).rules();
        let rules = JobRules { retry_delay: retry_delay.map(|it| it.0), ..rules };
        Ok(Self(Mutex::new(machine::Repeat::job(clock::now(), rules))))
    }

    fn max_late(&self) -> Option<f64> {
        lock(&self.0).max_late(clock::now()).map(|late| late.as_secs_f64())
    }

    fn retry_delay(&self) -> f64 {
        lock(&self.0).retry_delay().as_secs_f64()
    }

    fn run_began(&self, period_end: u64) {
        lock(&self.0).run_began(Instant(period_end));
    }

    fn ended(&self) -> Option<f64> {
        self.after(AttemptOutcome::Ended)
    }

    fn failed(&self) -> Option<f64> {
        self.after(AttemptOutcome::Failed)
    }

    fn lost(&self) -> Option<f64> {
        self.after(AttemptOutcome::Lost)
    }

    fn had_turn(&self, left: Seconds) -> Option<f64> {
        self.after(AttemptOutcome::HadTurn(left.0))
    }

    fn unavailable(&self) -> Option<f64> {
        self.after(AttemptOutcome::Unavailable)
    }
}

/// The rule of `next_holder`.
#[pyclass(module = "redismutex._core")]
pub(crate) struct HolderWatch(machine::HolderWatch);

#[pymethods]
impl HolderWatch {
    #[new]
    fn new() -> Self {
        Self(machine::HolderWatch::default())
    }

    fn has_changed(&mut self, seen: Option<&str>, found: Option<&str>, is_paused: bool) -> bool {
        self.0.has_changed(seen, found, is_paused)
    }
}
