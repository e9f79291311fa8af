//! Exactly one run in each period, on however many hosts.
//!
//! Knows how to ask the server and to take the lock; [`RunRequest`] says when. Which run is due,
//! [`Schedule`] says; whether it had its turn, the server does.

use crate::face::{MutexInner, keys_of, until_lost};
use crate::hold::Hold;
use crate::inspect::at_ms;
use crate::{Error, Guard, Schedule};
use redismutex_core::engine::Env as _;
use redismutex_core::machine::{RunRequest, RunStep};
use redismutex_core::protocol::{BeginReply, Command, Key, LastRun as Noted, LockKeys, OwnerReply};
use redismutex_core::{DEFAULT_EXPIRY, Settings};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// While waiting for the lock, asks now and then whether the run has had its turn: first after this
/// time.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(20);
const LONGEST_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A server that is away is asked again after this time, for as long as the lock is ours.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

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
    /// The run is ours: do the work, then call [`finish`](Turn::finish).
    Run(T),
    /// The run had its turn, here or elsewhere, or it [`is_missed`](LastRun::is_missed).
    #[non_exhaustive]
    Done {
        /// The run.
        last: LastRun,
        /// When the next one is due, by the server's clock.
        next: SystemTime,
    },
}

/// The last run of a period, as it is noted beside the lock; see [`Once`] for an example. All times
/// are the server's.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastRun {
    /// The label of the host that ran it.
    pub label: Option<String>,
    /// Since when it was due.
    pub due: SystemTime,
    /// When it began.
    pub started: SystemTime,
    /// When it ended; `None` if the server was not told.
    pub ended: Option<SystemTime>,
    /// Its exit code; 0 is success.
    pub exit_code: Option<u8>,
    /// How often it has begun.
    pub tries: u32,
    /// Whether it still runs. If it neither runs nor has ended, its host died.
    pub is_running: bool,
}

impl LastRun {
    /// Whether no host started the run within [`Schedule::max_late`]. Then `tries` is 0, and only
    /// `due` has a meaning.
    pub fn is_missed(&self) -> bool {
        self.tries == 0
    }

    pub(crate) fn of(noted: Noted, is_running: bool) -> Self {
        Self {
            label: Some(noted.label).filter(|label| !label.is_empty()),
            due: at_ms(noted.due_ms),
            started: at_ms(noted.started_ms),
            ended: noted.ended.map(|(when, _)| at_ms(when)),
            exit_code: noted.ended.map(|(_, code)| code),
            tries: noted.tries,
            is_running,
        }
    }
}

/// A run that is ours, under the lock of its key; see [`Once`] for an example.
///
/// Dropped without [`finish`](Self::finish) it gives the lock back, and the run counts as one whose
/// host died.
#[derive(Debug)]
#[must_use = "if unused the run has had its turn without being done"]
pub struct Turn {
    guard: Guard,
    due: SystemTime,
}

impl Turn {
    /// The lock under which it runs.
    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// Since when the run is due, by the server's clock. Names the run: it is the same on all
    /// hosts.
    pub fn due(&self) -> SystemTime {
        self.due
    }

    /// The lock alone; [`Guard::note_end`] notes the exit code of the run.
    pub fn into_guard(self) -> Guard {
        self.guard
    }

    /// Notes the exit code of the run (0 is success) and releases the lock.
    ///
    /// # Errors
    /// [`Error::Lost`] if the lock was no longer ours. [`Error::Unavailable`] if the server did not
    /// answer until the lease ended: then the run counts as one whose host died.
    ///
    /// # Cancel safety
    /// Dropped early, the lock is given back; the end may or may not be noted.
    pub async fn finish(self, exit_code: u8) -> Result<(), Error> {
        finish(self.guard.0, Some(exit_code)).await
    }

    /// Gives the lock and the turn back, for work that has not begun: another host may do it in the
    /// same period.
    ///
    /// # Errors
    /// As [`finish`](Self::finish). After [`Error::Lost`] the turn is given back all the same.
    ///
    /// # Cancel safety
    /// Dropped early, the lock is given back, and the run may count as one whose host died.
    pub async fn decline(self) -> Result<(), Error> {
        finish(self.guard.0, None).await
    }
}

pub(crate) type Begun = Once<(Hold, SystemTime)>;

impl Begun {
    pub(crate) fn map<T>(self, make: impl FnOnce(Hold, SystemTime) -> T) -> Once<T> {
        match self {
            Self::Run((hold, due)) => Once::Run(make(hold, due)),
            Self::Done { last, next } => Once::Done { last, next },
        }
    }
}

impl Once {
    pub(crate) fn of(begun: Begun) -> Self {
        begun.map(|hold, due| Turn { guard: Guard(hold), due })
    }
}

/// Begins the run that is due, unless it had its turn.
pub(crate) async fn once(
    face: &MutexInner,
    key: &[u8],
    schedule: &Schedule,
) -> Result<Begun, Error> {
    schedule.check()?;
    if face.core.servers.is_quorum() {
        return Err(Error::config(
            "`once` needs one server that remembers the last run: several servers that vote do not agree on it",
        ));
    }
    let asker = Asker { face, keys: keys_of(key)?, schedule };
    let mut request = RunRequest::new(face.settings.label.clone(), schedule.tries());
    request.set_max_late(schedule.max_late);
    // Hosts whose turn is over do not stand in line.
    asker.look(&mut request).await?;
    loop {
        if let RunStep::Done { last, is_running } = request.step() {
            let last = LastRun::of(last.clone(), *is_running);
            return Ok(Once::Done { last, next: at_ms(request.due().next_ms) });
        }
        // An acquisition that was given up may still be giving back what it took: the next one has
        // another token.
        match until_lost(asker.until_done(&mut request), face.acquire(key)).await {
            Some(Ok(hold)) => {
                if let Some(run) = asker.begin(&mut request, hold).await? {
                    return Ok(Once::Run(run));
                }
            }
            Some(Err(busy @ Error::BlockTimeExceeded { .. })) => {
                request.busy();
                asker.look(&mut request).await?;
                if *request.step() == RunStep::Busy {
                    return Err(busy);
                }
            }
            Some(Err(error)) => return Err(error),
            None => {}
        }
    }
}

/// Puts the questions of a request to the server.
struct Asker<'a> {
    face: &'a MutexInner,
    keys: Arc<LockKeys>,
    schedule: &'a Schedule,
}

impl Asker<'_> {
    async fn ask(&self, request: &RunRequest, token: &str) -> Result<BeginReply, Error> {
        let reply = self.face.ask(&self.keys, request.command(token)).await?;
        BeginReply::parse(&reply).map_err(|fault| Error::of_fault(Some(&self.keys.lock), fault))
    }

    async fn look(&self, request: &mut RunRequest) -> Result<(), Error> {
        while *request.step() == RunStep::Look {
            let reply = self.ask(request, "").await?;
            request.answered(reply, |now_ms| self.schedule.due_at(now_ms))?;
        }
        Ok(())
    }

    /// Completes when the run has had its turn while we wait for the lock.
    async fn until_done(&self, request: &mut RunRequest) {
        let env = self.face.core.env();
        let mut pause = FIRST_POLL_INTERVAL;
        while !matches!(request.step(), RunStep::Done { .. }) {
            env.sleep_until(env.now() + pause).await;
            // A server that does not answer is the acquisition's trouble.
            if let Ok(reply) = self.ask(request, "").await {
                let _ = request.answered(reply, |now_ms| self.schedule.due_at(now_ms));
            }
            pause = (pause * 2).min(LONGEST_POLL_INTERVAL);
        }
    }

    /// Begins the run under this lock. `None`: there is nothing to do under it.
    async fn begin(
        &self,
        request: &mut RunRequest,
        hold: Hold,
    ) -> Result<Option<(Hold, SystemTime)>, Error> {
        request.acquired();
        while *request.step() == RunStep::Begin {
            let reply = while_held(&hold, || self.ask(request, hold.value())).await?;
            request.answered(reply, |now_ms| self.schedule.due_at(now_ms))?;
        }
        if *request.step() == RunStep::Run {
            return Ok(Some((hold, at_ms(request.due().since_ms))));
        }
        request.released();
        if *request.step() == RunStep::Acquire {
            drop(hold.release().await);
        } else {
            hold.release_later();
        }
        Ok(None)
    }
}

/// Notes the end of the run under this lock, and gives the lock back. No exit code: the run did not
/// begin.
pub(crate) async fn finish(hold: Hold, exit_code: Option<u8>) -> Result<(), Error> {
    let noted = note_end(&hold, exit_code).await;
    hold.release_after_work().await.and(noted)
}

/// Notes the end of the run under this lock.
pub(crate) async fn note_end(hold: &Hold, exit_code: Option<u8>) -> Result<(), Error> {
    let face = MutexInner::new(hold.core.clone(), Settings::default(), DEFAULT_EXPIRY);
    let (keys, key): (_, &Key) = (hold.keys(), hold.key());
    let command = Command::OnceEnd { token: hold.value().into(), exit_code };
    let reply = while_held(hold, || face.ask(keys, command.clone())).await?;
    // Another run may have begun since the lock was lost: the release tells.
    OwnerReply::parse(&reply).map(drop).map_err(|fault| Error::of_fault(Some(key), fault))
}

/// Retries until the server answers or the lock is lost. Otherwise a run might be noted as begun
/// although nobody does it.
async fn while_held<T, A: Future<Output = Result<T, Error>>>(
    hold: &Hold,
    // Not `AsyncFn`: its future would be `Send` for one lifetime only.
    ask: impl Fn() -> A,
) -> Result<T, Error> {
    let env = hold.core.env();
    loop {
        match ask().await {
            Err(Error::Unavailable { .. }) if hold.is_valid() => {
                env.sleep_until(env.now() + RETRY_PAUSE).await;
            }
            answer => return answer,
        }
    }
}
