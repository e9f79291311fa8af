//! Runs a job once in each period, on any number of hosts.

use crate::guard_inner::GuardInner;
use crate::inner::{MutexInner, keys_of, until_lost};
use crate::inspect::at_ms;
use crate::{Error, Guard, Schedule};
use redismutex_core::engine::Env as _;
use redismutex_core::machine::{self, ONCE_RETRY_PAUSE, OnceStep};
use redismutex_core::protocol::{
    BeginReply, Command, Key, LastRun as LastRunRecord, LockKeys, OwnerReply,
};
use redismutex_core::{DEFAULT_EXPIRY, Settings};
use std::sync::Arc;
use std::time::SystemTime;

/// The result of [`once`](crate::RedisMutex::once).
///
/// ```no_run
/// # use redismutex::Once;
/// # use std::time::Duration;
/// # async fn run(mutex: redismutex::RedisMutex) -> Result<(), redismutex::Error> {
/// match mutex.once("report", Duration::from_secs(3600)).await? {
///     Once::Run(turn) => {
///         println!("the report of this hour");
///         turn.finish(0).await?;
///     }
///     Once::Done { last, .. } => println!("{:?} has done it: {:?}", last.label, last.exit_code),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub enum Once<T = Turn> {
    /// This host must do the run, then call [`finish`](Turn::finish).
    Run(T),
    /// A host has already started the run, or the run [`is_missed`](LastRun::is_missed).
    #[non_exhaustive]
    Done {
        /// The server's record of the run.
        last: LastRun,
        /// When the next run is due, by the server's clock.
        next: SystemTime,
    },
}

/// The server's record of the last run; see [`Once`] for an example. All times are by the server's
/// clock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastRun {
    /// The label of the host that ran it.
    pub label: Option<String>,
    /// When the run became due.
    pub due: SystemTime,
    /// When the run started.
    pub started: SystemTime,
    /// When the run ended; `None` if no end was recorded.
    pub ended: Option<SystemTime>,
    /// Its exit code; 0 is success.
    pub exit_code: Option<u8>,
    /// How often the run was started.
    pub tries: u32,
    /// Whether the run is in progress. If it is neither running nor ended, its host died.
    pub is_running: bool,
}

impl LastRun {
    /// Whether no host started the run within [`Schedule::max_late`]. Then `tries` is 0, and only
    /// `due` has a meaning.
    pub fn is_missed(&self) -> bool {
        self.tries == 0
    }

    pub(crate) fn of(record: LastRunRecord, is_running: bool) -> Self {
        Self {
            label: Some(record.label).filter(|label| !label.is_empty()),
            due: at_ms(record.due_ms),
            started: at_ms(record.started_ms),
            ended: record.ended.map(|(when, _)| at_ms(when)),
            exit_code: record.ended.map(|(_, code)| code),
            tries: record.tries,
            is_running,
        }
    }
}

/// A run that this host must do, with its lock; see [`Once`] for an example.
///
/// Dropping a `Turn` without [`finish`](Self::finish) releases the lock, and the run counts as
/// crashed.
#[derive(Debug)]
#[must_use = "dropping a `Turn` releases the lock, and the run counts as crashed"]
pub struct Turn {
    guard: Guard,
    due: SystemTime,
}

impl Turn {
    /// The lock of the run.
    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// When the run became due, by the server's clock. Equal on all hosts, so it identifies the
    /// run.
    pub fn due(&self) -> SystemTime {
        self.due
    }

    /// Returns the lock. Use [`Guard::note_end`] to record the exit code.
    pub fn into_guard(self) -> Guard {
        self.guard
    }

    /// Records the exit code of the run (0 is success) and releases the lock.
    ///
    /// # Errors
    /// [`Error::Lost`] if the lock had been lost. [`Error::Unavailable`] if the server did not
    /// reply before the lease ended; the run then counts as crashed.
    ///
    /// # Cancel safety
    /// If the future is dropped, the lock is released, and the exit code may not be recorded.
    pub async fn finish(self, exit_code: u8) -> Result<(), Error> {
        finish(self.guard.0, Some(exit_code)).await
    }

    /// Releases the lock without doing the run, so that another host may do it in the same period.
    ///
    /// # Errors
    /// As [`finish`](Self::finish). The run is declined even after [`Error::Lost`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the lock is released, and the run may count as crashed.
    pub async fn decline(self) -> Result<(), Error> {
        finish(self.guard.0, None).await
    }
}

pub(crate) type RawOnce = Once<(GuardInner, SystemTime)>;

impl RawOnce {
    pub(crate) fn map<T>(self, make: impl FnOnce(GuardInner, SystemTime) -> T) -> Once<T> {
        match self {
            Self::Run((hold, due)) => Once::Run(make(hold, due)),
            Self::Done { last, next } => Once::Done { last, next },
        }
    }
}

impl Once {
    pub(crate) fn of(raw: RawOnce) -> Self {
        raw.map(|hold, due| Turn { guard: Guard(hold), due })
    }
}

/// Starts the run of the current period, unless a host already has.
pub(crate) async fn once(
    mutex: &MutexInner,
    key: &[u8],
    schedule: &Schedule,
) -> Result<RawOnce, Error> {
    schedule.check()?;
    if mutex.client.servers.is_quorum() {
        return Err(Error::config(
            "`once` needs one server that records the last run: it does not work with a quorum",
        ));
    }
    let machine = machine::Once::new(mutex.settings.label.clone(), schedule.tries());
    let machine = machine.max_late(schedule.max_late);
    let mut driver = Driver { mutex, keys: keys_of(key)?, schedule, machine };
    loop {
        if let OnceStep::Done { last, is_running, due } = driver.advance(None).await? {
            return Ok(Once::Done {
                last: LastRun::of(last, is_running),
                next: at_ms(due.next_ms),
            });
        }
        // Each call of `acquire` takes a new owner token.
        match until_lost(driver.until_done(), mutex.acquire(key)).await {
            Some(Ok(hold)) => {
                driver.machine.acquired(hold.value().into());
                match driver.advance(Some(&hold)).await? {
                    OnceStep::Run(due) => return Ok(Once::Run((hold, at_ms(due.since_ms)))),
                    OnceStep::Release { retries: true } => drop(hold.release().await),
                    _ => hold.release_later(),
                }
                driver.machine.released(mutex.client.env().now());
            }
            Some(Err(busy @ Error::BlockTimeExceeded { .. })) => {
                driver.machine.busy();
                if let OnceStep::Busy = driver.advance(None).await? {
                    return Err(busy);
                }
            }
            Some(Err(error)) => return Err(error),
            None => {}
        }
    }
}

/// Does the I/O for a [`machine::Once`].
struct Driver<'a> {
    mutex: &'a MutexInner,
    keys: Arc<LockKeys>,
    schedule: &'a Schedule,
    machine: machine::Once,
}

impl Driver<'_> {
    /// Performs the machine's `Send` and `Wait` steps, and returns the first step of another kind.
    async fn advance(&mut self, hold: Option<&GuardInner>) -> Result<OnceStep, Error> {
        let env = self.mutex.client.env();
        loop {
            match self.machine.step(env.now()) {
                OnceStep::Send(command) => match self.send(command).await {
                    Ok(reply) => {
                        self.machine.on_reply(env.now(), reply, |ms| self.schedule.due_at(ms))?;
                    }
                    Err(error) => {
                        let may_retry = hold.is_some_and(|hold| may_retry(hold, &error));
                        if !self.machine.on_fault(env.now(), may_retry) {
                            return Err(error);
                        }
                    }
                },
                OnceStep::Wait(until) => env.sleep_until(until).await,
                step => return Ok(step),
            }
        }
    }

    async fn send(&self, command: Command) -> Result<BeginReply, Error> {
        let reply = self.mutex.ask(&self.keys, command).await?;
        BeginReply::parse(&reply).map_err(|fault| Error::of_fault(Some(&self.keys.lock), fault))
    }

    /// Polls the run's state while `once` waits for the lock. Completes if the lock is not needed.
    async fn until_done(&mut self) {
        loop {
            match self.advance(None).await {
                Ok(OnceStep::Acquire { check_at }) => {
                    self.mutex.client.env().sleep_until(check_at).await;
                }
                Ok(_) => return,
                // Safe to ignore: a schedule error occurs again once the lock is acquired.
                Err(_) => {}
            }
        }
    }
}

/// Whether a request that records the start or the end of a run is sent again after `error`.
fn may_retry(hold: &GuardInner, error: &Error) -> bool {
    matches!(error, Error::Unavailable { .. }) && hold.is_valid()
}

/// Records the end of the run and releases the lock. Without an exit code, the run is declined.
pub(crate) async fn finish(hold: GuardInner, exit_code: Option<u8>) -> Result<(), Error> {
    let record = note_end(&hold, exit_code).await;
    hold.release_after_work().await.and(record)
}

/// Records the end of the run, retrying while the lease is valid.
pub(crate) async fn note_end(hold: &GuardInner, exit_code: Option<u8>) -> Result<(), Error> {
    let mutex = MutexInner::new(hold.client.clone(), Settings::default(), DEFAULT_EXPIRY);
    let (keys, key): (_, &Key) = (hold.keys(), hold.key());
    let command = Command::OnceEnd { token: hold.value().into(), exit_code };
    let env = hold.client.env();
    let reply = loop {
        match mutex.ask(keys, command.clone()).await {
            Err(error) if may_retry(hold, &error) => {
                env.sleep_until(env.now() + ONCE_RETRY_PAUSE).await;
            }
            reply => break reply?,
        }
    };
    // If the lock was lost, another run may have started. The release reports the loss.
    OwnerReply::parse(&reply).map(drop).map_err(|fault| Error::of_fault(Some(key), fault))
}
