//! The state machine of `acquire_all`: acquires the locks of all keys, or of none.
//!
//! A caller waits for a key only while it holds no greater one, so callers cannot deadlock. No step
//! for one key visits the others, so the work is linear in the number of keys.

use crate::{Instant, Settings, Wait};
use std::time::Duration;

/// A key that takes longer than this was waited for.
const REAL_WAIT: Duration = Duration::from_millis(100);
/// Without a wait, the leases are extended if the call has taken this fraction of their length.
const EXTEND_AFTER_DIVISOR: u32 = 10;

/// The next action for the driver of an [`AcquireAll`], which keeps the locks in the order of their
/// acquisition. If an action fails, the driver calls [`AcquireAll::failed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireAllStep {
    /// Request all keys of [`AcquireAll::order`] without waiting. Keep the locks before the first
    /// failure, and drop the others. This step cannot fail.
    TryAll,
    /// Acquire one key. `max_hold` and all other settings are those of the call.
    Acquire {
        /// The key's position in the caller's list.
        index: usize,
        /// The rest of the call's wait.
        wait: Wait,
        /// Whether the lock is renewed.
        renew: bool,
        /// From this instant, the loss of a held lock may end the wait. Watching costs time for
        /// each lock, so it begins only with a real wait.
        watch_at: Instant,
    },
    /// Turn the renewal of the first locks on or off.
    SetRenewal {
        /// The number of locks.
        count: usize,
        /// Whether they are renewed from now on.
        renew: bool,
    },
    /// Extend the first locks.
    Extend {
        /// The number of locks.
        count: usize,
        /// The new length of their leases.
        expiry: Duration,
    },
    /// Fail if a lock is not valid.
    Verify,
    /// Release all locks, and ignore errors.
    Release,
    /// Return the locks. After a failure, drop them and return the last error.
    Done,
}

#[derive(Debug)]
enum State {
    Starting,
    Trying,
    /// Acquires the keys one by one. Has the start of the last [`AcquireAllStep::Acquire`].
    Acquiring(Option<Instant>),
    /// The remaining steps, the last one first.
    Ending(Vec<AcquireAllStep>),
}

/// One call of `acquire_all`.
#[derive(Debug)]
pub struct AcquireAll {
    order: Vec<usize>,
    started: Instant,
    wait: Wait,
    /// From when the block time counts: the start, or the end of a pause that does not count.
    resumed_at: Instant,
    expiry: Duration,
    renew: bool,
    /// Whether the earlier leases have aged so much that they are extended at the end.
    has_aged: bool,
    state: State,
}

impl AcquireAll {
    /// Orders the `keys` by their bytes, without duplicates.
    ///
    /// # Errors
    /// A message for the user if there is no key.
    pub fn new(
        keys: &[impl AsRef<[u8]>],
        settings: &Settings,
        now: Instant,
    ) -> Result<Self, &'static str> {
        if keys.is_empty() {
            return Err("the list of keys is empty: pass at least one key");
        }
        let mut order: Vec<_> = (0..keys.len()).collect();
        order.sort_by_key(|index| keys[*index].as_ref());
        order.dedup_by_key(|index| keys[*index].as_ref());
        let expiry = settings.first_lease();
        let renew = settings.renew;
        let state = if order.len() > 1 { State::Starting } else { State::Acquiring(None) };
        Ok(Self {
            order,
            started: now,
            wait: settings.wait,
            resumed_at: now,
            expiry,
            renew,
            has_aged: false,
            state,
        })
    }

    /// Leaves out [`AcquireAllStep::TryAll`]. A chosen owner token needs this, because the release
    /// that follows a failed try could arrive late and undo the next acquisition with that token.
    #[must_use]
    pub fn one_by_one(self) -> Self {
        Self { state: State::Acquiring(None), ..self }
    }

    /// The positions of the caller's keys, in the order of their acquisition.
    pub fn order(&self) -> &[usize] {
        &self.order
    }

    /// How long the call has taken.
    pub fn waited(&self, now: Instant) -> Duration {
        self.started.until(now)
    }

    /// Takes the instant from which the last acquisition has counted its block time, if a pause has
    /// moved that.
    pub fn resume_at(&mut self, resumed_at: Instant) {
        self.resumed_at = self.resumed_at.max(resumed_at);
    }

    /// Returns the next action, after the last one has ended. `held` is the number of locks.
    pub fn step(&mut self, now: Instant, held: usize) -> AcquireAllStep {
        debug_assert!(held <= self.order.len(), "each key is acquired once");
        let is_complete = held == self.order.len();
        match &mut self.state {
            State::Ending(steps) => return steps.pop().unwrap_or(AcquireAllStep::Done),
            State::Starting => {
                self.state = State::Trying;
                return AcquireAllStep::TryAll;
            }
            State::Trying if is_complete => {
                self.state = State::Ending(Vec::new());
                return AcquireAllStep::Verify;
            }
            State::Trying => {
                self.state = State::Acquiring(None);
                if self.renews_meanwhile() {
                    return AcquireAllStep::SetRenewal { count: held, renew: true };
                }
            }
            State::Acquiring(since) => {
                self.has_aged |= since.is_some_and(|it| it.until(now) > REAL_WAIT);
            }
        }
        if is_complete {
            self.state = State::Ending(self.last_steps(now));
            return self.step(now, held);
        }
        self.state = State::Acquiring(Some(now));
        AcquireAllStep::Acquire {
            index: self.order[held],
            wait: self.wait.after(self.resumed_at.until(now)),
            renew: self.renew || (self.renews_meanwhile() && held + 1 < self.order.len()),
            watch_at: now + REAL_WAIT,
        }
    }

    /// The last action has failed. If the server answers, the keys are free by the time that the
    /// caller sees the error. If not, their release is left to the background.
    pub fn failed(&mut self, server_answers: bool) {
        self.state = State::Ending(match self.state {
            _ if !server_answers => Vec::new(),
            // A loss during the wait is the error, even for a driver that cannot watch for it.
            State::Acquiring(_) => vec![AcquireAllStep::Release, AcquireAllStep::Verify],
            State::Starting | State::Trying | State::Ending(_) => vec![AcquireAllStep::Release],
        });
    }

    /// Whether the earlier keys are renewed only for this call, since a long wait would lose them.
    fn renews_meanwhile(&self) -> bool {
        !self.renew && !self.wait.is_try()
    }

    fn last_steps(&self, now: Instant) -> Vec<AcquireAllStep> {
        let count = self.order.len() - 1;
        let expiry = self.expiry;
        let mut steps = vec![AcquireAllStep::Verify];
        if self.renews_meanwhile() {
            steps.push(AcquireAllStep::SetRenewal { count, renew: false });
        }
        // The call has used up part of the earlier leases, and the caller expects a whole one.
        if !self.renew && (self.has_aged || self.waited(now) > expiry / EXTEND_AFTER_DIVISOR) {
            steps.push(AcquireAllStep::Extend { count, expiry });
        }
        steps
    }
}
