//! Drives [`machine::Once`] over the driver's client.

use super::{Acquisition, Cleanup, Error, Grant, Operation, Release, Reply, Step, keys_of};
use crate::machine::{self, OnceStep};
use crate::protocol::{BeginReply, DuePeriod, LastRun, LockKeys, Request, ShareSettings};
use crate::{Instant, Settings};
use std::sync::Arc;
use std::time::Duration;

/// Returns the run that is due at a server time in Unix milliseconds, or an error message.
pub type DueAt = Box<dyn Fn(u64) -> Result<DuePeriod, String> + Send>;

/// The result of a [`Once`]: whether the caller has to do the run of this period.
pub enum OnceOutcome {
    /// The caller must do the run.
    Run {
        /// The lock for the run. [`Grant::note_end`] records the exit code.
        grant: Grant,
        /// The period of the run.
        due: DuePeriod,
    },
    /// The run was already started, or it is too late to start.
    Done {
        /// The server's record of the run.
        last: LastRun,
        /// Whether the run is in progress: it has not ended, and its host holds the lock.
        is_running: bool,
        /// The period of the run.
        due: DuePeriod,
    },
}

/// Starts the run of the current period, unless a host already has. Ends with [`OnceOutcome`].
///
/// Driven like an [`Acquisition`]. Needs a server that runs scripts.
pub struct Once {
    machine: machine::Once,
    due_at: DueAt,
    keys: Arc<LockKeys>,
    first_token: Arc<str>,
    acquisitions: u32,
    settings: Settings,
    started: Instant,
    lock: LockState,
    asked_by: AskedBy,
    error: Option<Error>,
}

/// Whose request is in flight, and so who gets the reply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AskedBy {
    Machine,
    Lock,
}

/// A run is recorded by scripts, so its lock can rely on them too.
const HAS_SCRIPTS: bool = true;

/// How far a [`Once`] has come with its lock.
enum LockState {
    Acquiring(Box<Acquisition>),
    Held(Grant),
    Releasing(Box<Release>),
    /// The grant was returned in [`OnceOutcome::Run`].
    Returned(Grant),
}

impl Once {
    /// `tries` is how often the run may start in one period.
    ///
    /// The first acquisition uses `owner_token`. If that lock is lost before the run starts, each
    /// further acquisition appends its number: read the final token from [`Grant::token`].
    ///
    /// # Errors
    /// [`Error::Invalid`] for an invalid key or invalid settings.
    pub fn new(
        key: &[u8],
        owner_token: &str,
        settings: &Settings,
        due_at: DueAt,
        tries: u32,
        now: Instant,
    ) -> Result<Self, Error> {
        // A run needs the whole lock, because its record names one holder.
        let settings = Settings { share: ShareSettings::default(), ..settings.clone() };
        let acquisition = Acquisition::new(key, owner_token, &settings, HAS_SCRIPTS, now)?;
        Ok(Self {
            machine: machine::Once::new(settings.label.clone(), tries, settings.wait, now),
            due_at,
            keys: keys_of(key)?,
            first_token: owner_token.into(),
            acquisitions: 1,
            settings,
            started: now,
            lock: LockState::Acquiring(acquisition.into()),
            asked_by: AskedBy::Machine,
            error: None,
        })
    }

    /// See [`machine::Once::guessing`].
    #[must_use]
    pub fn guessing(self, since_1970: Duration) -> Self {
        Self { machine: self.machine.guessing(since_1970, &self.due_at), ..self }
    }

    /// See [`machine::Once::max_late`].
    #[must_use]
    pub fn max_late(self, max_late: Option<Duration>) -> Self {
        Self { machine: self.machine.max_late(max_late), ..self }
    }

    /// See [`machine::Once::lasting`].
    #[must_use]
    pub fn lasting(self, is_lasting: bool) -> Self {
        Self { machine: self.machine.lasting(is_lasting), ..self }
    }

    /// For one attempt of a repeating job, which retries a loading server by itself. See
    /// [`machine::Once::retry_delay`].
    #[must_use]
    pub fn retry_delay(self, retry_delay: Duration) -> Self {
        let machine = self.machine.retry_delay(retry_delay).awaits_load(false);
        Self { machine, ..self }.lasting(true)
    }

    /// See [`Acquisition::awaits_young_server`].
    pub fn awaits_young_server(&self) -> bool {
        !self.settings.wait.is_optional()
    }

    /// The fault that the wait for the lock is retrying, if any.
    pub fn last_fault(&self) -> Option<&crate::protocol::Fault> {
        let LockState::Acquiring(acquisition) = &self.lock else { return None };
        self.machine.server_fault().or(acquisition.last_fault())
    }

    /// See [`machine::Once::period_end`].
    pub fn period_end(&self) -> Instant {
        self.machine.period_end()
    }

    /// Returns the next action; see [`Acquisition::step`].
    ///
    /// # Errors
    /// The run could not be checked or recorded, or the lock was not acquired.
    pub fn step(&mut self, now: Instant) -> Result<Step<OnceOutcome>, Error> {
        loop {
            if let Some(error) = &self.error {
                return Err(error.clone());
            }
            if let Some(step) = self.advance(now)? {
                return Ok(step);
            }
        }
    }

    /// Takes one step of the machine. `None` if that needs nothing of the driver.
    fn advance(&mut self, now: Instant) -> Result<Option<Step<OnceOutcome>>, Error> {
        self.asked_by = AskedBy::Lock;
        let step = match self.machine.step(now) {
            OnceStep::Acquire { check_at } => return self.acquire(now, check_at),
            OnceStep::Release { .. } => return self.release(now),
            OnceStep::Send(command) => {
                self.asked_by = AskedBy::Machine;
                Step::Ask(Request { keys: self.keys.clone(), command })
            }
            OnceStep::Wait(until) => Step::Wait(now.until(until)),
            OnceStep::Run(run) => {
                let LockState::Held(grant) = &self.lock else { return Err(self.spent()) };
                let grant = grant.shared();
                // The grant keeps the start of its run, to record the end.
                let due = grant.0.run.get_or_init(|| run).due;
                self.lock = LockState::Returned(grant.shared());
                Step::Done(OnceOutcome::Run { grant, due })
            }
            OnceStep::Done { last, is_running, due } => {
                Step::Done(OnceOutcome::Done { last, is_running, due })
            }
            OnceStep::Busy => {
                let waited = self.started.until(now);
                return Err(Error::Busy { key: self.keys.lock.clone(), waited });
            }
        };
        Ok(Some(step))
    }

    /// Drives the acquisition, which must not sleep past `check_at`.
    fn acquire(
        &mut self,
        now: Instant,
        check_at: Instant,
    ) -> Result<Option<Step<OnceOutcome>>, Error> {
        let LockState::Acquiring(acquisition) = &mut self.lock else { return Err(self.spent()) };
        match acquisition.step(now) {
            Ok(Step::Ask(request)) => Ok(Some(Step::Ask(request))),
            Ok(Step::Wait(sleep)) => Ok(Some(Step::Wait(sleep.min(now.until(check_at))))),
            Ok(Step::Done(grant)) => {
                self.machine.acquired(grant.token().into());
                self.lock = LockState::Held(grant);
                Ok(None)
            }
            Err(Error::Busy { .. }) => {
                self.machine.busy();
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Gives back a lock under which no run has begun.
    fn release(&mut self, now: Instant) -> Result<Option<Step<OnceOutcome>>, Error> {
        if let LockState::Held(grant) = &self.lock {
            self.lock = LockState::Releasing(Box::new(grant.release(now)));
            return Ok(None);
        }
        let LockState::Releasing(release) = &mut self.lock else { return Err(self.spent()) };
        match release.step(now) {
            Ok(Step::Ask(request)) => Ok(Some(Step::Ask(request))),
            Ok(Step::Wait(sleep)) => Ok(Some(Step::Wait(sleep))),
            Ok(Step::Done(())) | Err(Error::Lost { .. }) => {
                self.lock = LockState::Acquiring(self.next_acquisition(now)?.into());
                self.machine.released(now);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// The error of a call of `step` after that has returned [`OnceOutcome::Run`].
    fn spent(&self) -> Error {
        Error::Lost { key: self.keys.lock.clone(), reason: None }
    }

    fn next_acquisition(&mut self, now: Instant) -> Result<Acquisition, Error> {
        self.acquisitions += 1;
        let token = format!("{}.{}", self.first_token, self.acquisitions);
        Acquisition::new(self.keys.lock.as_bytes(), &token, &self.settings, HAS_SCRIPTS, now)
    }

    /// Handles the reply to the last request.
    pub fn answered(&mut self, now: Instant, reply: Reply) {
        match &mut self.lock {
            _ if self.asked_by == AskedBy::Machine => {
                self.error = self.on_begin_reply(now, reply).err();
            }
            LockState::Acquiring(acquisition) => acquisition.answered(now, reply),
            LockState::Releasing(release) => release.answered(now, reply),
            LockState::Held(_) | LockState::Returned(_) => {}
        }
    }

    fn on_begin_reply(&mut self, now: Instant, reply: Reply) -> Result<(), Error> {
        match reply.and_then(|value| BeginReply::parse(&value)) {
            Ok(reply) => {
                let handled = self.machine.on_reply(now, reply, &self.due_at);
                handled.map_err(|message| Error::Invalid { message })
            }
            Err(fault) => {
                let is_held = matches!(&self.lock, LockState::Held(grant) if grant.is_valid(now));
                match self.machine.on_fault(now, &fault, is_held) {
                    true => Ok(()),
                    false => Err(Error::Fault {
                        key: self.keys.lock.clone(),
                        fault,
                        operation: Operation::Acquire,
                    }),
                }
            }
        }
    }

    /// Makes the acquisition retry now; see [`Acquisition::look`].
    pub fn look(&mut self, now: Instant) {
        if let LockState::Acquiring(acquisition) = &mut self.lock {
            acquisition.look(now);
        }
    }

    /// Returns the cleanup for any lock or queue entry, including the lock of a run that never
    /// reached the user. `None` if there is neither.
    pub fn cleanup(&self, now: Instant) -> Option<Cleanup> {
        match &self.lock {
            LockState::Acquiring(acquisition) => acquisition.cleanup(now),
            LockState::Held(grant) | LockState::Returned(grant) => {
                Some(grant.release(now).cleanup())
            }
            LockState::Releasing(release) => Some(release.cleanup()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::ONCE_BACKOFF;
    use crate::protocol::{Fault, Value};

    const START: Instant = Instant(1_000_000_000);
    const GRANTED: Reply = Ok(Value::Int(1_700_000_000_000_000));
    const BUSY: Reply = Ok(Value::Int(-1_700_000_000_000_000));

    fn once(settings: &Settings) -> Once {
        let due_at = |now_ms| Ok(DuePeriod { since_ms: now_ms - 500, next_ms: now_ms + 500 });
        let once = Once::new(b"key", "token", settings, Box::new(due_at), 1, START).unwrap();
        once.guessing(Duration::from_millis(1500))
    }

    fn told(turn: &str) -> Reply {
        let last = Value::Bytes(b"1000 1002 1500 1 0 5 otherhost".to_vec());
        let turn = Value::Bytes(turn.as_bytes().to_vec());
        Ok(Value::List(vec![turn, Value::Int(1500), last, Value::Int(0)]))
    }

    /// Asserts the next request and answers it.
    fn asked(once: &mut Once, now: Instant, what: &str, reply: Reply) {
        match once.step(now) {
            Ok(Step::Ask(request)) => {
                let request = format!("{:?}", request.command);
                assert!(request.starts_with(what), "{request} instead of {what}");
            }
            Ok(_) => panic!("no request, but {what}"),
            Err(error) => panic!("{error}"),
        }
        once.answered(now, reply);
    }

    #[test]
    fn run_begins_under_its_lock() {
        let mut once = once(&Settings::default());
        asked(&mut once, START, "OnceBegin", told("other"));
        asked(&mut once, START, "OnceBegin", told("wait"));
        asked(&mut once, START, "Acquire", GRANTED);
        let silence = Err(Fault::unknown("connection reset"));
        asked(&mut once, START, "OnceBegin { token: \"token\"", silence);
        assert!(matches!(once.step(START), Ok(Step::Wait(ONCE_BACKOFF))));
        asked(&mut once, START + ONCE_BACKOFF, "OnceBegin { token: \"token\"", told("run"));
        let Ok(Step::Done(OnceOutcome::Run { grant, due })) = once.step(START) else {
            panic!("no run")
        };
        assert!(grant.is_valid(START) && due.since_ms == 1000);
        assert!(once.cleanup(START).is_some() && !grant.is_valid(START), "it reached nobody");
    }

    #[test]
    fn turn_that_is_over_under_the_lock_gives_it_back_first() {
        let mut once = once(&Settings::default());
        asked(&mut once, START, "OnceBegin", told("wait"));
        asked(&mut once, START, "Acquire", GRANTED);
        asked(&mut once, START, "OnceBegin", told("done"));
        asked(&mut once, START, "Release", Ok(Value::Int(1)));
        let done = once.step(START);
        assert!(
            matches!(done, Ok(Step::Done(OnceOutcome::Done { last, .. })) if last.label == "host")
        );
    }

    /// The first release may still arrive, and must not free the second lock.
    #[test]
    fn second_acquisition_has_a_new_owner_token() {
        let mut once = once(&Settings::default());
        asked(&mut once, START, "OnceBegin", told("wait"));
        asked(&mut once, START, "Acquire { token: \"token\"", GRANTED);
        asked(&mut once, START, "OnceBegin", told("wait"));
        asked(&mut once, START, "Release { token: \"token\"", Ok(Value::Int(0)));
        asked(&mut once, START, "Acquire { token: \"token.2\"", GRANTED);
        asked(&mut once, START, "OnceBegin { token: \"token.2\"", told("run"));
        let Ok(Step::Done(OnceOutcome::Run { grant, .. })) = once.step(START) else {
            panic!("no run")
        };
        assert_eq!(grant.token(), "token.2");
    }

    #[test]
    fn waiter_learns_that_another_host_does_the_run() {
        let mut once = once(&Settings::default());
        asked(&mut once, START, "OnceBegin", told("wait"));
        asked(&mut once, START, "Acquire", BUSY);
        let later = START + Duration::from_secs(1);
        asked(&mut once, later, "OnceBegin", told("done"));
        assert!(matches!(once.step(later), Ok(Step::Done(OnceOutcome::Done { .. }))));
        assert!(once.cleanup(later).is_some(), "its acquisition may still take the lock");
    }

    #[test]
    fn busy_lock_is_an_error_where_the_run_had_no_turn() {
        let mut once = once(&Settings::default().for_single_try());
        asked(&mut once, START, "OnceBegin", told("wait"));
        asked(&mut once, START, "Acquire", BUSY);
        asked(&mut once, START, "OnceBegin", told("wait"));
        assert!(matches!(once.step(START), Err(Error::Busy { .. })));
    }
}
