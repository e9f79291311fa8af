//! Conversions between Python values and the library's types.

use crate::errors::to_exception;
use pyo3::IntoPyObjectExt as _;
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString, PyTuple};
use redismutex::{Holder, Inspection, LastRun, Schedule};
use redismutex_core::protocol::{self, Share};
use redismutex_core::text;
use std::time::{Duration, SystemTime};

pub(crate) struct KeyBytes(pub(crate) Vec<u8>);

impl<'py> FromPyObject<'_, 'py> for KeyBytes {
    type Error = PyErr;

    fn extract(value: Borrowed<'_, 'py, PyAny>) -> PyResult<Self> {
        if let Ok(text) = value.cast::<PyString>() {
            return Ok(Self(text.to_cow()?.into_owned().into_bytes()));
        }
        if let Ok(bytes) = value.cast::<PyBytes>() {
            return Ok(Self(bytes.as_bytes().to_vec()));
        }
        Err(PyTypeError::new_err(format!(
            "a key is str or bytes, not {}",
            value.get_type().name()?
        )))
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Seconds(pub(crate) Duration);

impl<'py> FromPyObject<'_, 'py> for Seconds {
    type Error = PyErr;

    fn extract(value: Borrowed<'_, 'py, PyAny>) -> PyResult<Self> {
        let seconds: f64 = value.extract()?;
        Duration::try_from_secs_f64(seconds)
            .map(Self)
            .map_err(|error| PyValueError::new_err(format!("{seconds} seconds: {error}")))
    }
}

/// A duration for a message: `200ms`, `1.5s`, `29s`, `5m 03s`. A time that has passed is `0s`.
#[pyfunction]
pub(crate) fn rounded(seconds: f64) -> String {
    text::rounded(Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::MAX))
}

/// Python's `Schedule`.
#[derive(FromPyObject)]
pub(crate) struct ScheduleArgs {
    recurrence: Recurrence,
    zone: Option<String>,
    max_late: Option<Seconds>,
    pub(crate) is_lasting: bool,
}

#[derive(FromPyObject)]
enum Recurrence {
    Calendar(String),
    Every(Seconds),
}

impl ScheduleArgs {
    pub(crate) fn schedule(&self, py: Python<'_>) -> PyResult<Schedule> {
        let mut schedule = match &self.recurrence {
            Recurrence::Calendar(line) => Schedule::cron(line),
            Recurrence::Every(period) => Schedule::every(period.0),
        };
        if let Some(zone) = &self.zone {
            schedule = schedule.and_then(|schedule| schedule.tz(zone));
        }
        if let Some(late) = self.max_late() {
            schedule = schedule.and_then(|schedule| schedule.max_late(late));
        }
        if self.is_lasting {
            schedule = schedule.map(Schedule::lasting);
        }
        schedule.map_err(|error| to_exception(py, &error))
    }

    pub(crate) fn max_late(&self) -> Option<Duration> {
        self.max_late.map(|late| late.0)
    }
}

/// The fields of Python's `Holder`. Each record becomes a `dict`, with times in seconds.
#[derive(IntoPyObject)]
pub(crate) struct HolderRecord {
    value: String,
    remaining: Option<f64>,
    fence: Option<u64>,
    label: Option<String>,
    since: Option<f64>,
    permits: Option<u64>,
    limit: Option<u32>,
    count: u64,
    holders: Vec<HolderRecord>,
}

impl HolderRecord {
    /// A tuple with the record, `None` or the exception of each inspection.
    pub(crate) fn of_each(
        py: Python<'_>,
        inspections: Vec<Result<Inspection, redismutex::Error>>,
    ) -> PyResult<Py<PyAny>> {
        let outcomes = inspections.into_iter().map(|inspection| match inspection {
            Ok(seen) => Self::of_lock(seen).into_py_any(py),
            Err(error) => to_exception(py, &error).into_py_any(py),
        });
        PyTuple::new(py, outcomes.collect::<PyResult<Vec<_>>>()?)?.into_py_any(py)
    }

    pub(crate) fn of_lock(inspection: Inspection) -> Option<Self> {
        let first = Self::of_one(inspection.holder?);
        let Some(shares) = inspection.shares else {
            return Some(Self { permits: None, limit: None, ..first });
        };
        let permits = Some(shares.permits);
        let limit = shares.limit;
        let count = shares.count;
        let holders = shares.holders.into_iter().map(Self::of_one).collect();
        Some(Self { permits, limit, count, holders, ..first })
    }

    fn of_one(holder: Holder) -> Self {
        let share = share_of(&holder.value);
        Self {
            value: holder.value,
            remaining: holder.remaining.map(|left| left.as_secs_f64()),
            fence: holder.fence.map(u64::from),
            label: holder.label,
            since: holder.since.map(unix_seconds),
            permits: share.map(|(_, permits, _)| permits.into()),
            limit: share.and_then(|(limit, ..)| limit),
            count: 1,
            holders: Vec::new(),
        }
    }
}

/// The settings `limit`, `permits` and `shared` of a share's owner token; `None` for a whole lock.
#[pyfunction]
pub(crate) fn share_of(token: &str) -> Option<(Option<u32>, u32, bool)> {
    let share = Share::of_token(token)?;
    let is_reader = share == Share::READER;
    Some(((!is_reader).then_some(share.limit), share.permits, is_reader))
}

/// For a run of `once`: the start of its period in Unix seconds, and its end by the lease clock.
pub(crate) type RunPeriod = (f64, u64);

/// The holder of a lock, and whether the server is in a failover pause.
pub(crate) fn holder_and_pause(inspection: Inspection) -> (Option<HolderRecord>, bool) {
    let is_paused = inspection.settles.is_some();
    (HolderRecord::of_lock(inspection), is_paused)
}

/// The fields of Python's `Done`.
#[derive(IntoPyObject)]
pub(crate) struct DoneRecord {
    pub(crate) last: LastRunRecord,
    pub(crate) next: f64,
    /// The seconds until `next`.
    pub(crate) left: f64,
}

/// The fields of Python's `LastRun`.
#[derive(IntoPyObject)]
pub(crate) struct LastRunRecord {
    due: f64,
    started: f64,
    ended: Option<f64>,
    exit_code: Option<u8>,
    tries: u32,
    label: Option<String>,
    is_running: bool,
}

impl From<LastRun> for LastRunRecord {
    fn from(run: LastRun) -> Self {
        let LastRun { exit_code, tries, label, is_running, .. } = run;
        let due = unix_seconds(run.due);
        let started = unix_seconds(run.started);
        let ended = run.ended.map(unix_seconds);
        Self { due, started, ended, exit_code, tries, label, is_running }
    }
}

impl LastRunRecord {
    pub(crate) fn of_stored(run: protocol::LastRun, is_running: bool) -> Self {
        let due = seconds_of_ms(run.due_ms);
        let started = seconds_of_ms(run.started_ms);
        let (ended, exit_code) = run.ended.map(|(when, code)| (seconds_of_ms(when), code)).unzip();
        let label = Some(run.label).filter(|label| !label.is_empty());
        Self { due, started, ended, exit_code, tries: run.tries, label, is_running }
    }
}

pub(crate) fn seconds_of_ms(ms: u64) -> f64 {
    Duration::from_millis(ms).as_secs_f64()
}

pub(crate) fn unix_seconds(time: SystemTime) -> f64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}
