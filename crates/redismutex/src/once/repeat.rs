//! A job that repeats: `once` in a loop.

use super::{Period, once};
use crate::guard::inner::GuardInner;
use crate::mutex::inner::MutexInner;
use crate::{Error, Key, Once, RedisMutex, Schedule, Turn};
use redismutex_core::Instant;
use redismutex_core::engine::{Env as _, Event, EventKind};
use redismutex_core::machine::{AttemptOutcome, Repeat, WaiterId};
use std::fmt;

impl RedisMutex {
    /// The turns of a job that runs once in each period, on one of all the processes that call
    /// this. No I/O.
    ///
    /// This is [`once`](Self::once) in a loop. Each process sleeps until the next run is due by the
    /// server's clock, and the first to ask gets the turn. A turn is renewed, and waits for an
    /// earlier run without limit, whatever `renew` and `block_time` say.
    ///
    /// ```no_run
    /// # async fn send_report() -> std::io::Result<()> { Ok(()) }
    /// # async fn run(mutex: redismutex::RedisMutex) -> Result<(), redismutex::Error> {
    /// use std::{error::Error, time::Duration};
    ///
    /// let mut turns = mutex.repeat("report", Duration::from_hours(1));
    /// loop {
    ///     let turn = turns.next().await?;
    ///     let job = async |_lease| Ok::<_, Box<dyn Error + Send + Sync>>(send_report().await?);
    ///     if let Err(error) = turn.try_run(job).await {
    ///         eprintln!("the report has failed: {error}");
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// With a period, the first run starts at once unless that period has had its run. A
    /// calendar, like cron, skips the times more than five seconds before this call, unless it has
    /// a [`max_late`](Schedule::max_late). A failed run is tried again only with
    /// [`retries`](Schedule::retries). A run that outlasts its period is followed by one run at
    /// once; the other periods that it has covered are skipped.
    ///
    /// A panic of the job passes through `try_run` and ends your loop, and with `retries` the loop
    /// of the next replica too. To survive it, await `tokio::spawn(turn.try_run(job))`.
    ///
    /// The server remembers which period has had its run. If it loses its data, the current period
    /// may run again, so pass [`Turn::due`] to a store that refuses duplicates if that matters.
    pub fn repeat(&self, key: impl AsRef<[u8]>, schedule: impl Into<Schedule>) -> Turns {
        Turns(TurnsInner::new(&self.0, key.as_ref(), schedule.into()))
    }
}

/// The turns of a repeating job, from [`RedisMutex::repeat`].
#[derive(Debug)]
#[must_use = "a job runs only while `next` is called"]
pub struct Turns(TurnsInner);

impl Turns {
    /// Waits until this process has to do a run. An outage of the server is waited out, with a
    /// back-off of 1 to 30 s. Each failed attempt is logged and counted, and its error shows in
    /// [`wait_trouble`](RedisMutex::wait_trouble).
    ///
    /// # Errors
    /// Only those that waiting does not fix: [`Error::Config`] for an invalid key or schedule and
    /// on a quorum, [`Error::Denied`] and [`Error::Forked`].
    ///
    /// # Cancel safety
    /// As for [`once`](RedisMutex::once). A later call goes on with the same back-off.
    pub async fn next(&mut self) -> Result<Turn, Error> {
        self.0.next(Turn::new).await
    }
}

/// The implementation behind both the async and the blocking `Turns`.
pub(crate) struct TurnsInner {
    pub(crate) mutex: MutexInner,
    key: Key,
    schedule: Schedule,
    machine: Repeat,
    /// How the last attempt has ended. The delay after a run begins when the caller asks again.
    last: Option<AttemptOutcome>,
    ask_at: Instant,
    /// The entry in the client's `WaitFaults`, from a failed attempt until the server answers.
    fault: Option<WaiterId>,
}

impl TurnsInner {
    pub(crate) fn new(mutex: &MutexInner, key: &[u8], schedule: Schedule) -> Self {
        let machine = Repeat::job(mutex.client.env().now(), schedule.rules());
        let key = Key::new(&mutex.prefixed(key));
        let mutex = mutex.clone().persistent();
        let schedule = schedule.with_shared_delay(machine.retry_delay());
        Self { mutex, key, schedule, machine, last: None, ask_at: Instant(0), fault: None }
    }

    async fn attempt(&mut self) -> Result<Once<(GuardInner, Period)>, Error> {
        if self.fault.is_some() {
            // `once` may wait for another host's run, and would show the fault for as long.
            self.mutex.inspect_with_waiters(self.key.as_bytes(), 0).await?;
            self.clear_fault();
            self.report(EventKind::WaitRecovered);
        }
        once(&self.mutex, self.key.as_bytes(), &self.schedule, |hold, period| (hold, period)).await
    }

    fn clear_fault(&mut self) {
        // After a fork, a thread of the parent may have left the mutex of `WaitFaults` locked.
        if let Some(id) = self.fault.take()
            && self.mutex.client.env().is_of_this_process()
        {
            self.mutex.client.servers.wait_faults().replace(id, None);
        }
    }

    fn report(&self, kind: EventKind) {
        let key = self.key.clone();
        let label = self.mutex.settings.label.clone();
        self.mutex.client.env().report(Event { key, label, kind });
    }

    pub(crate) async fn next<T>(
        &mut self,
        new_turn: fn(GuardInner, Period) -> T,
    ) -> Result<T, Error> {
        self.mutex.client.ready()?;
        let servers = self.mutex.client.servers.clone();
        let env = servers.env();
        loop {
            if let Some(outcome) = self.last.take() {
                self.ask_at =
                    env.now() + self.machine.after(env.now(), outcome).unwrap_or_default();
            }
            env.sleep_until(self.ask_at).await;
            self.schedule.max_late = self.machine.max_late(env.now());
            match self.attempt().await {
                Ok(Once::Run((hold, period))) => {
                    self.machine.run_began(period.end);
                    self.last = Some(AttemptOutcome::Ended);
                    return Ok(new_turn(hold, period));
                }
                Ok(Once::Done { next, server_time, .. }) => {
                    let left = next.duration_since(server_time).unwrap_or_default();
                    self.last = Some(AttemptOutcome::HadTurn(left));
                }
                Err(error) => {
                    // Also after a permanent error, for a caller that only logs it.
                    self.last = Some(AttemptOutcome::Unavailable);
                    let Error::Unavailable { cause, .. } = error else { return Err(error) };
                    let id = *self.fault.get_or_insert_with(|| servers.inbox().mailboxes.new_id());
                    let entry = (self.key.clone(), cause.fault().clone());
                    servers.wait_faults().replace(id, Some(entry));
                    self.report(EventKind::Unavailable(cause.fault().clone()));
                }
            }
        }
    }
}

impl Drop for TurnsInner {
    fn drop(&mut self) {
        self.clear_fault();
    }
}

impl fmt::Debug for TurnsInner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.key)
    }
}
