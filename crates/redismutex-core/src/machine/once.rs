//! The state machine of `once`: checks whether the run of this period is still to do, acquires the
//! lock, and records the start of the run.

use crate::protocol::{BeginReply, BegunRun, Command, DuePeriod, Fault, LastRun, Turn};
use crate::{Instant, SERVER_BACKOFF, Wait};
use std::sync::Arc;
use std::time::Duration;

/// While waiting for the lock, the sleep between two checks doubles from the first to the longest.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_millis(20);
const LONGEST_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The sleep before retrying a request that records the start or the end of a run.
pub const ONCE_BACKOFF: Duration = Duration::from_millis(50);

/// The next action for the driver of a [`Once`].
#[derive(Clone, Debug)]
pub enum OnceStep {
    /// Send this command, then call [`Once::on_reply`] or [`Once::on_fault`].
    Send(Command),
    /// Sleep until this instant.
    Wait(Instant),
    /// Start or continue to acquire the lock, then call [`Once::acquired`] or [`Once::busy`]. Each
    /// acquisition needs a new owner token: a late release of an earlier token must not free it.
    Acquire {
        /// When to call [`Once::step`] again, because another host may do the run meanwhile.
        check_at: Instant,
    },
    /// Release the lock, then call [`Once::released`].
    Release {
        /// Whether another acquisition follows.
        retries: bool,
    },
    /// Do the run under the lock.
    Run(Arc<BegunRun>),
    /// The run was already started, or it is too late to start (in which case `last.tries` is 0).
    Done {
        /// The server's record of the run.
        last: LastRun,
        /// Whether the run is in progress: it has not ended, and its host holds the lock.
        is_running: bool,
        /// The period of the run.
        due: DuePeriod,
    },
    /// The lock was busy for the whole block time, and the run is still to do.
    Busy,
}

#[derive(Debug)]
enum OnceState {
    /// Checks whether the run is still to do: at the start, and after an acquisition times out.
    Checking {
        was_busy: bool,
    },
    /// Waits for the lock. `interval` is the sleep before the check at `send_at`.
    Acquiring {
        interval: Duration,
    },
    /// Holds the lock with this owner token, and records the start of the run.
    Starting(Arc<str>),
    /// Releases the lock. `once` then ends with the given step, or acquires again if there is none.
    Releasing(Option<OnceStep>),
    Ended(OnceStep),
}

/// Whether the first check waits for a server that loads its data, for up to the block time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Load {
    NotAwaited,
    Awaited,
    /// LOADING is an answer, so from then on the call outlasts faults as an acquisition does.
    Found,
}

/// The server's time in a reply, and when that reply was read.
#[derive(Clone, Copy, Debug, Default)]
struct ServerClock {
    server_ms: u64,
    read: Instant,
}

/// One call of `once`.
#[derive(Debug)]
pub struct Once {
    label: Arc<str>,
    tries: u32,
    max_late: Option<Duration>,
    retry_delay: Duration,
    is_lasting: bool,
    /// The current period.
    due: DuePeriod,
    /// Whether `due` is still by our own clock, because no reply has brought the server's time.
    is_guess: bool,
    /// The server's time in the last reply, and when that was read.
    clock: ServerClock,
    state: OnceState,
    /// The earliest time for the next request.
    send_at: Instant,
    wait: Wait,
    started: Instant,
    load: Load,
    /// The last fault of the wait for the server, until it answers a check.
    server_fault: Option<Fault>,
    /// How much of the block time that wait has taken.
    waited_for_server: Duration,
}

impl Once {
    /// `tries` is how often the run may start in one period. The `wait` begins at `now`.
    pub fn new(label: Arc<str>, tries: u32, wait: Wait, now: Instant) -> Self {
        let due = DuePeriod::default();
        let state = OnceState::Checking { was_busy: false };
        Self {
            label,
            tries,
            max_late: None,
            retry_delay: Duration::ZERO,
            is_lasting: false,
            due,
            is_guess: true,
            clock: ServerClock::default(),
            state,
            send_at: Instant(0),
            wait,
            started: now,
            load: Load::Awaited,
            server_fault: None,
            waited_for_server: Duration::ZERO,
        }
    }

    /// Asks first about the period of this host's time `since_1970`, which saves a round trip
    /// unless the server's clock is in another. `due_at` is as in [`Self::on_reply`].
    #[must_use]
    pub fn guessing<E>(
        self,
        since_1970: Duration,
        due_at: impl Fn(u64) -> Result<DuePeriod, E>,
    ) -> Self {
        let due = due_at(since_1970.as_millis() as u64).unwrap_or_default();
        Self { due, ..self }
    }

    /// Whether the first check waits for a server that loads its data; yes unless set.
    #[must_use]
    pub fn awaits_load(self, awaits: bool) -> Self {
        Self { load: if awaits { Load::Awaited } else { Load::NotAwaited }, ..self }
    }

    /// The fault that the wait for the server is retrying, if any.
    pub fn server_fault(&self) -> Option<&Fault> {
        self.server_fault.as_ref()
    }

    /// The wait of an acquisition that begins at `now`.
    pub fn wait_for_lock(&self, now: Instant) -> Wait {
        let wait = self.wait.within_period(now.until(self.period_end()));
        let for_server = wait.after(self.started.until(now)).for_server;
        Wait { for_server, ..wait.after(self.waited_for_server) }
    }

    /// Limits how late the first try of a run may start. `None`: until the next run is due.
    #[must_use]
    pub fn max_late(self, max_late: Option<Duration>) -> Self {
        Self { max_late, ..self }
    }

    /// Takes a failed run for done until `retry_delay` has passed. That moment then stands for the
    /// end of the period.
    #[must_use]
    pub fn retry_delay(self, retry_delay: Duration) -> Self {
        Self { retry_delay, ..self }
    }

    /// Whether the record of the run gets no expiry at a server that evicts only keys with one.
    /// Nothing ever removes such a record, so this is only for callers that have few keys.
    #[must_use]
    pub fn lasting(self, is_lasting: bool) -> Self {
        Self { is_lasting, ..self }
    }

    /// The server's time in the last reply, in milliseconds since 1970.
    pub fn server_ms(&self) -> u64 {
        self.clock.server_ms
    }

    /// When the current period ends on the server's clock, as an instant of ours.
    pub fn period_end(&self) -> Instant {
        self.clock.read
            + Duration::from_millis(self.due.next_ms.saturating_sub(self.clock.server_ms))
    }

    /// Returns the next action.
    pub fn step(&self, now: Instant) -> OnceStep {
        let token = match &self.state {
            OnceState::Acquiring { .. } if now < self.send_at => {
                return OnceStep::Acquire { check_at: self.send_at };
            }
            OnceState::Starting(_) | OnceState::Checking { .. } if now < self.send_at => {
                return OnceStep::Wait(self.send_at);
            }
            OnceState::Releasing(end) => return OnceStep::Release { retries: end.is_none() },
            OnceState::Ended(step) => return step.clone(),
            OnceState::Starting(token) => token.clone(),
            // Without an owner token the script only reads.
            OnceState::Checking { .. } | OnceState::Acquiring { .. } => "".into(),
        };
        let label = self.label.clone();
        let Self { due, tries, retry_delay, is_lasting, .. } = *self;
        OnceStep::Send(Command::OnceBegin { token, label, due, tries, retry_delay, is_lasting })
    }

    /// Handles the reply to [`OnceStep::Send`]. `due_at` returns the run that is due at a server
    /// time in milliseconds.
    ///
    /// # Errors
    /// The error of `due_at`.
    pub fn on_reply<E>(
        &mut self,
        now: Instant,
        reply: BeginReply,
        due_at: impl Fn(u64) -> Result<DuePeriod, E>,
    ) -> Result<(), E> {
        self.back_off(now);
        if self.server_fault.take().is_some() {
            self.waited_for_server = self.started.until(now);
        }
        self.clock = ServerClock { server_ms: reply.now_ms, read: now };
        let turn = match std::mem::take(&mut self.is_guess) {
            true if !self.fits(due_at(reply.now_ms)?, reply.now_ms) => Turn::Other,
            _ => reply.turn,
        };
        self.due.next_ms = reply.retry_at_ms.unwrap_or(self.due.next_ms);
        let due = self.due;
        let is_missed = self.is_missed(&reply);
        let done = |last, is_running| OnceStep::Done { last, is_running, due };
        self.state = match (turn, reply.last, &self.state) {
            (Turn::Other, ..) => {
                self.due = due_at(reply.now_ms)?;
                // Whether or not this period has had its run, or two early hosts would both run.
                if matches!(self.state, OnceState::Checking { was_busy: false })
                    && let Some(rest) = self.due.rest_if_early(reply.now_ms)
                {
                    self.due = due_at(self.due.next_ms)?;
                    self.send_at = now + rest;
                }
                return Ok(());
            }
            (Turn::Run, last, OnceState::Starting(_)) => {
                let (started_ms, tries) =
                    last.map_or((reply.now_ms, 1), |last| (last.started_ms, last.tries));
                let label = self.label.clone();
                let run = BegunRun { due, started_ms, tries, label, is_lasting: self.is_lasting };
                OnceState::Ended(OnceStep::Run(run.into()))
            }
            (Turn::Done, Some(last), OnceState::Starting(_)) => {
                OnceState::Releasing(Some(done(last, reply.is_running)))
            }
            (Turn::Done, Some(last), _) => OnceState::Ended(done(last, reply.is_running)),
            // The lock was lost or released by force before the run started.
            (.., OnceState::Starting(_)) => OnceState::Releasing(None),
            _ if is_missed => OnceState::Ended(done(self.missed_run(), false)),
            (.., OnceState::Checking { was_busy: true }) => OnceState::Ended(OnceStep::Busy),
            (.., OnceState::Checking { was_busy: false }) => self.start_acquiring(now),
            _ => return Ok(()),
        };
        Ok(())
    }

    /// Handles a failed [`OnceStep::Send`]. `holds_lock` tells whether the lease is still valid.
    /// Returns `false` if `once` must fail with the fault.
    #[must_use]
    pub fn on_fault(&mut self, now: Instant, fault: &Fault, holds_lock: bool) -> bool {
        let left = self.wait.after(self.started.until(now));
        match self.state {
            // Keep waiting: if the server is unavailable, the acquisition itself reports that.
            OnceState::Acquiring { .. } => self.back_off(now),
            // Retry, because the server may have recorded the start: giving up would skip the run.
            OnceState::Starting(_) if holds_lock && fault.may_pass() => {
                self.send_at = now + ONCE_BACKOFF;
            }
            OnceState::Starting(_) if left.awaits_server(fault) => {
                self.state = OnceState::Releasing(None);
            }
            // The call does not acquire meanwhile, because only a check can tell of a missed run.
            OnceState::Checking { was_busy } => {
                if fault.is_loading() && self.load == Load::Awaited {
                    self.load = Load::Found;
                }
                let awaits_load = self.load == Load::Found && !was_busy && fault.may_pass();
                self.send_at = match left.awaits_server(fault) {
                    true => now + SERVER_BACKOFF,
                    false if awaits_load && !left.is_try() => {
                        now + SERVER_BACKOFF.min(left.block_time)
                    }
                    false => return false,
                };
                self.server_fault = Some(fault.clone());
            }
            _ => return false,
        }
        true
    }

    /// The lock was acquired with this owner token.
    pub fn acquired(&mut self, token: Arc<str>) {
        debug_assert!(!token.is_empty(), "without a token, the script would record no start");
        self.state = OnceState::Starting(token);
        self.send_at = Instant(0);
    }

    /// The acquisition timed out. The holder may have done the run, so one more check follows.
    pub fn busy(&mut self) {
        self.state = OnceState::Checking { was_busy: true };
        self.send_at = Instant(0);
    }

    /// The lock was released, or found to be lost.
    pub fn released(&mut self, now: Instant) {
        debug_assert!(matches!(self.state, OnceState::Releasing(_)), "`step` asks for a release");
        self.state = match &self.state {
            OnceState::Releasing(Some(end)) => OnceState::Ended(end.clone()),
            _ => self.start_acquiring(now),
        };
    }

    /// Whether the guess is the period that the call counts for, if `due` is that of `server_ms`.
    fn fits(&self, due: DuePeriod, server_ms: u64) -> bool {
        due == self.due && due.rest_if_early(server_ms).is_none()
    }

    fn start_acquiring(&mut self, now: Instant) -> OnceState {
        self.send_at = now + FIRST_CHECK_INTERVAL;
        OnceState::Acquiring { interval: FIRST_CHECK_INTERVAL }
    }

    /// Schedules the next check while waiting for the lock.
    fn back_off(&mut self, now: Instant) {
        if let OnceState::Acquiring { interval } = &mut self.state {
            *interval = (*interval * 2).min(LONGEST_CHECK_INTERVAL);
            self.send_at = now + *interval;
        }
    }

    fn is_missed(&self, reply: &BeginReply) -> bool {
        let is_retry = reply.last.as_ref().is_some_and(|last| last.due_ms == self.due.since_ms);
        let late = Duration::from_millis(reply.now_ms.saturating_sub(self.due.since_ms));
        !is_retry && self.max_late.is_some_and(|max_late| late > max_late)
    }

    fn missed_run(&self) -> LastRun {
        let due_ms = self.due.since_ms;
        let token = String::new();
        let label = String::new();
        LastRun { due_ms, started_ms: due_ms, ended: None, tries: 0, token, label }
    }
}

#[cfg(test)]
mod tests;
