//! Exactly one run in each period, over a client that polls.

use super::{Acquisition, Cleanup, Error, Grant, Release, Reply, Step, keys_of};
use crate::machine::{RunRequest, RunStep};
use crate::protocol::{BeginReply, Due, LastRun, LockKeys, Request};
use crate::{Instant, Settings};
use std::sync::Arc;
use std::time::Duration;

/// While it waits for the lock it asks whether the run has had its turn: first after this time.
const FIRST_LOOK: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// A server that is away is asked again after this time, for as long as the lock is ours.
pub(super) const ASK_AGAIN: Duration = Duration::from_millis(50);

/// The run that is due when the server's clock shows this many milliseconds since 1970, or a
/// sentence that says why there is none.
pub type DueAt = Box<dyn Fn(u64) -> Result<Due, String> + Send>;

/// What an [`Once`] is done with.
pub enum Begun {
    /// The run is ours, under this lock.
    Run {
        /// The lock; [`Grant::note_end`] says how the run went.
        grant: Grant,
        /// Which run it is.
        due: Due,
    },
    /// The run had its turn.
    Done {
        /// The run.
        last: LastRun,
        /// It has not ended yet, and its host has the lock.
        is_running: bool,
        /// Which run it is.
        due: Due,
    },
}

/// A request to do the run that is due, unless it had its turn. Done with [`Begun`].
///
/// It is driven as an [`Acquisition`] is, and needs a server that runs scripts.
pub struct Once {
    request: RunRequest,
    due_at: DueAt,
    keys: Arc<LockKeys>,
    token: Arc<str>,
    settings: Settings,
    started: Instant,
    lock: Lock,
    /// The request under way is about the run, not about the lock.
    asks_about_run: bool,
    /// When to ask about the run again.
    ask_at: Instant,
    /// How long to wait before that while somebody else has the lock.
    pause: Duration,
    failed: Option<Error>,
}

enum Lock {
    Wanted(Box<Acquisition>),
    Held(Grant),
    GivenBack(Release),
    /// The run goes on under it.
    HandedOver(Grant),
}

impl Once {
    /// Begins. `tries`: how often the run may begin.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a key or settings that cannot be.
    pub fn new(
        key: &[u8],
        owner_token: &str,
        settings: &Settings,
        due_at: DueAt,
        tries: u32,
        now: Instant,
    ) -> Result<Self, Error> {
        let acquisition = Acquisition::new(key, owner_token, settings, true, now)?;
        Ok(Self {
            request: RunRequest::new(settings.label.clone(), tries),
            due_at,
            keys: keys_of(key)?,
            token: owner_token.into(),
            settings: settings.clone(),
            started: now,
            lock: Lock::Wanted(acquisition.into()),
            asks_about_run: true,
            ask_at: now,
            pause: FIRST_LOOK,
            failed: None,
        })
    }

    /// See [`RunRequest::set_max_late`].
    #[must_use]
    pub fn max_late(mut self, max_late: Option<Duration>) -> Self {
        self.request.set_max_late(max_late);
        self
    }

    /// What to do now; see [`Acquisition::step`].
    ///
    /// # Errors
    /// Why nobody knows whether the run had its turn, or why there will be no lock.
    pub fn step(&mut self, now: Instant, is_first: bool) -> Result<Step<Begun>, Error> {
        loop {
            if let Some(error) = &self.failed {
                return Err(error.clone());
            }
            let next = match self.request.step() {
                RunStep::Look => {
                    self.ask_at = now + FIRST_LOOK;
                    Some(self.ask(""))
                }
                RunStep::Acquire if now >= self.ask_at => {
                    self.ask_at = now + self.pause;
                    self.pause = (self.pause * 2).min(LONGEST_PAUSE);
                    Some(self.ask(""))
                }
                RunStep::Begin if now < self.ask_at => Some(Step::Wait(now.until(self.ask_at))),
                RunStep::Begin => Some(self.ask(&self.token.clone())),
                RunStep::Acquire | RunStep::Release => self.lock_step(now, is_first)?,
                RunStep::Run => {
                    let Lock::Held(grant) = &self.lock else { return Err(self.no_longer_ours()) };
                    let (grant, kept) = (grant.shared(), grant.shared());
                    self.lock = Lock::HandedOver(kept);
                    Some(Step::Done(Begun::Run { grant, due: self.request.due() }))
                }
                RunStep::Done { last, is_running } => Some(Step::Done(Begun::Done {
                    last: last.clone(),
                    is_running: *is_running,
                    due: self.request.due(),
                })),
                RunStep::Busy => {
                    let (key, waited) = (self.keys.lock.clone(), self.started.until(now));
                    return Err(Error::Busy { key, waited });
                }
            };
            if let Some(next) = next {
                return Ok(next);
            }
        }
    }

    /// What the lock needs; `None` where it has come or gone.
    fn lock_step(&mut self, now: Instant, is_first: bool) -> Result<Option<Step<Begun>>, Error> {
        self.asks_about_run = false;
        let release = match &mut self.lock {
            Lock::Wanted(acquisition) => {
                match acquisition.step(now, is_first) {
                    Ok(Step::Ask(request)) => return Ok(Some(Step::Ask(request))),
                    Ok(Step::Wait(pause)) => {
                        return Ok(Some(Step::Wait(pause.min(now.until(self.ask_at)))));
                    }
                    Ok(Step::Done(grant)) => {
                        self.lock = Lock::Held(grant);
                        self.ask_at = now;
                        self.request.acquired();
                    }
                    Err(Error::Busy { .. }) => self.request.busy(),
                    Err(error) => return Err(error),
                }
                return Ok(None);
            }
            Lock::Held(grant) => grant.release(now),
            Lock::GivenBack(release) => match release.step(now) {
                Ok(Step::Ask(request)) => return Ok(Some(Step::Ask(request))),
                Ok(Step::Wait(pause)) => return Ok(Some(Step::Wait(pause))),
                Ok(Step::Done(())) | Err(Error::Lost { .. }) => {
                    let (key, settings) = (self.keys.lock.as_bytes(), &self.settings);
                    let again = Acquisition::new(key, &self.token, settings, true, now)?;
                    self.lock = Lock::Wanted(again.into());
                    self.request.released();
                    return Ok(None);
                }
                Err(error) => return Err(error),
            },
            Lock::HandedOver(_) => return Err(self.no_longer_ours()),
        };
        self.lock = Lock::GivenBack(release);
        Ok(None)
    }

    fn no_longer_ours(&self) -> Error {
        Error::Lost { key: self.keys.lock.clone(), reason: None }
    }

    fn ask(&mut self, token: &str) -> Step<Begun> {
        self.asks_about_run = true;
        Step::Ask(Request { keys: self.keys.clone(), command: self.request.command(token) })
    }

    /// What came of the request.
    pub fn answered(&mut self, now: Instant, reply: Reply) {
        match &mut self.lock {
            _ if self.asks_about_run => self.told(now, reply),
            Lock::Wanted(acquisition) => acquisition.answered(now, reply),
            Lock::GivenBack(release) => release.answered(now, reply),
            Lock::Held(_) | Lock::HandedOver(_) => {}
        }
    }

    fn told(&mut self, now: Instant, reply: Reply) {
        let told = match reply.and_then(|value| BeginReply::parse(&value)) {
            Ok(reply) => self.request.answered(reply, &self.due_at),
            Err(fault) => {
                let may_pass = match (self.request.step(), &self.lock) {
                    // It is the acquisition's trouble.
                    (RunStep::Acquire, _) => true,
                    // A run that has begun without our knowing would have had its turn for nothing.
                    (RunStep::Begin, Lock::Held(grant)) => fault.may_pass() && grant.is_valid(now),
                    _ => false,
                };
                if may_pass {
                    self.ask_at = self.ask_at.max(now + ASK_AGAIN);
                } else {
                    self.failed = Some(Error::Fault { key: self.keys.lock.clone(), fault });
                }
                return;
            }
        };
        self.failed = told.err().map(|message| Error::Invalid { message });
    }

    /// The lock may be free; see [`Acquisition::look`].
    pub fn look(&mut self, now: Instant) {
        if let Lock::Wanted(acquisition) = &mut self.lock {
            acquisition.look(now);
        }
    }

    /// Gives back all that this has brought about, also the lock of a run that did not reach the
    /// user; `None`: there is nothing.
    pub fn cleanup(&self, now: Instant) -> Option<Cleanup> {
        match &self.lock {
            Lock::Wanted(acquisition) => acquisition.cleanup(now),
            Lock::Held(grant) | Lock::HandedOver(grant) => Some(grant.release(now).cleanup()),
            Lock::GivenBack(release) => Some(release.cleanup()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{Fault, Value};

    const START: Instant = Instant(1_000_000_000);
    const GRANTED: Reply = Ok(Value::Int(1_700_000_000_000_000));
    const BUSY: Reply = Ok(Value::Int(-1_700_000_000_000_000));

    fn once(settings: &Settings) -> Once {
        let due_at = |now_ms| Ok(Due { since_ms: now_ms - 500, next_ms: now_ms + 500 });
        Once::new(b"key", "token", settings, Box::new(due_at), 1, START).unwrap()
    }

    fn told(turn: &str) -> Reply {
        let last = Value::Bytes(b"1000 1002 1500 1 0 5 otherhost".to_vec());
        let turn = Value::Bytes(turn.as_bytes().to_vec());
        Ok(Value::List(vec![turn, Value::Int(1500), last, Value::Int(0)]))
    }

    /// Lets it ask, sees that it asks this, and answers.
    fn asked(once: &mut Once, now: Instant, what: &str, reply: Reply) {
        match once.step(now, true) {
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
        assert!(matches!(once.step(START, true), Ok(Step::Wait(ASK_AGAIN))));
        asked(&mut once, START + ASK_AGAIN, "OnceBegin { token: \"token\"", told("run"));
        let Ok(Step::Done(Begun::Run { grant, due })) = once.step(START, true) else {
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
        let done = once.step(START, true);
        assert!(matches!(done, Ok(Step::Done(Begun::Done { last, .. })) if last.label == "host"));
    }

    #[test]
    fn waiter_learns_that_another_host_does_the_run() {
        let mut once = once(&Settings::default());
        asked(&mut once, START, "OnceBegin", told("wait"));
        asked(&mut once, START, "Acquire", BUSY);
        let later = START + LONGEST_PAUSE;
        asked(&mut once, later, "OnceBegin", told("done"));
        assert!(matches!(once.step(later, true), Ok(Step::Done(Begun::Done { .. }))));
        assert!(once.cleanup(later).is_some(), "its acquisition may still take the lock");
    }

    #[test]
    fn busy_lock_is_an_error_where_the_run_had_no_turn() {
        let mut once = once(&Settings { block_time: Duration::ZERO, ..Settings::default() });
        asked(&mut once, START, "OnceBegin", told("wait"));
        asked(&mut once, START, "Acquire", BUSY);
        asked(&mut once, START, "OnceBegin", told("wait"));
        assert!(matches!(once.step(START, true), Err(Error::Busy { .. })));
    }
}
