//! A repeating job for the blocking API.

use super::{RedisMutex, Turn, wait};
use crate::once::repeat::TurnsInner;
use crate::{Error, Schedule};

impl RedisMutex {
    /// The turns of a job that runs once in each period, on one of all the processes that call
    /// this. See [`crate::RedisMutex::repeat`]. No I/O.
    ///
    /// ```no_run
    /// # fn send_report() -> std::io::Result<()> { Ok(()) }
    /// # fn run(mutex: redismutex::blocking::RedisMutex) -> Result<(), redismutex::Error> {
    /// use std::{error::Error, time::Duration};
    ///
    /// for turn in mutex.repeat("report", Duration::from_hours(1)) {
    ///     if let Err(error) = turn?.try_run(|_guard| Ok::<_, Box<dyn Error>>(send_report()?)) {
    ///         eprintln!("the report has failed: {error}");
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn repeat(&self, key: impl AsRef<[u8]>, schedule: impl Into<Schedule>) -> Turns {
        Turns(TurnsInner::new(&self.0, key.as_ref(), schedule.into()))
    }
}

/// The turns of a repeating job, from [`RedisMutex::repeat`]. The iterator never ends.
///
/// Its errors are those of [`crate::Turns::next`], and [`Error::Interrupted`] if
/// [`interruptible`](super::interruptible) has ended a wait.
#[derive(Debug)]
#[must_use = "a job runs only while its turns are taken"]
pub struct Turns(TurnsInner);

impl Iterator for Turns {
    type Item = Result<Turn, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let client = self.0.mutex.client.clone();
        Some(wait(&client, self.0.next(Turn::new)))
    }
}
