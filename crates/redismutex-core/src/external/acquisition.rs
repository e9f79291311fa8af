//! An acquisition over the driver's client: when to ask, and when to give up.
//!
//! A waiter joins the server's queue with its first request. A lock that is handed to a sleeping
//! waiter is idle until it wakes, so a waiter without a subscription polls often near the front.

use super::{Cleanup, Error, Grant, Reply, Step, answered, keys_of};
use crate::engine::{Lease, NotAcquired};
use crate::machine::{
    self, AFTER_LEASE, Doubt, Failure, Granted, LeaseState, PendingRelease, Requester,
    Subscription, WaiterId,
};
use crate::protocol::{AcquireReply, Fault};
use crate::{Instant, Settings};
use std::sync::Arc;
use std::time::Duration;

/// A waiter that polls sleeps for this long for each waiter ahead of it.
const SLEEP_PER_WAITER: Duration = Duration::from_millis(5);
/// Or for this part of the time since the queue has last moved.
const SLEEP_DIVISOR: u32 = 4;
const SHORTEST_SLEEP: Duration = Duration::from_millis(3);

/// What a waiter that polls knows of its place in the server's queue.
#[derive(Debug)]
struct Queued {
    /// How many would notice before it that the lock is free.
    ahead: u32,
    /// When it came to this place.
    since: Instant,
    asked: Instant,
}

impl Queued {
    /// Until when it may sleep.
    fn ask_at(&self) -> Instant {
        let stalled = self.since.until(self.asked) / SLEEP_DIVISOR;
        self.asked + stalled.max(SLEEP_PER_WAITER * self.ahead.min(100)).max(SHORTEST_SLEEP)
    }
}

/// An acquisition on its way. Done with a [`Grant`].
#[derive(Debug)]
pub struct Acquisition {
    machine: machine::Acquisition,
    requester: Requester,
    settings: Settings,
    started: Instant,
    /// When the request under way was handed out.
    asked: Option<Instant>,
    subscription: Subscription,
    queued: Queued,
    /// The last reply said that the lock is busy: no fault, after which the pauses are the rules'.
    was_refused: bool,
    /// When the server has certainly forgotten what was asked; `None`: nothing was.
    forgotten_at: Option<Instant>,
    /// The same before the request under way.
    forgotten_before: Option<Instant>,
    /// The lock, once it is granted.
    granted: Option<Grant>,
    /// A reply was lost. Its request may arrive after any later one, over another connection.
    is_in_doubt: bool,
}

impl Acquisition {
    /// Begins. `has_scripts`: the server runs scripts, so that there is a queue to wait in.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a key or settings that cannot be.
    pub fn new(
        key: &[u8],
        owner_token: &str,
        settings: &Settings,
        has_scripts: bool,
        now: Instant,
    ) -> Result<Self, Error> {
        Self::from(None, key, owner_token, settings, has_scripts, now)
    }

    /// Begins to take over the lock that stands under the owner token `giver`; fails with
    /// [`Error::Lost`] where it does not.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn adopt(
        key: &[u8],
        giver: &str,
        owner_token: &str,
        settings: &Settings,
        has_scripts: bool,
        now: Instant,
    ) -> Result<Self, Error> {
        let settings = Settings { block_time: Duration::ZERO, ..settings.clone() };
        Self::from(Some(giver.into()), key, owner_token, &settings, has_scripts, now)
    }

    fn from(
        giver: Option<Arc<str>>,
        key: &[u8],
        owner_token: &str,
        settings: &Settings,
        has_scripts: bool,
        now: Instant,
    ) -> Result<Self, Error> {
        settings.check_values().map_err(|message| Error::Invalid { message })?;
        let (keys, token, label) = (keys_of(key)?, owner_token.into(), settings.label.clone());
        let requester = Requester { keys, token, label, id: WaiterId::NONE, giver };
        let queues = has_scripts && !settings.block_time.is_zero();
        let mut acquisition = Self {
            machine: machine::Acquisition::new(requester.clone(), settings, now, None),
            requester,
            settings: settings.clone(),
            started: now,
            asked: None,
            subscription: if queues { Subscription::Impossible } else { Subscription::NoQueue },
            queued: Queued { ahead: 0, since: now, asked: now },
            was_refused: false,
            forgotten_at: None,
            forgotten_before: None,
            granted: None,
            is_in_doubt: false,
        };
        acquisition.look(now);
        Ok(acquisition)
    }

    /// Sets how this waiter learns of its turn. Without this call it queues and polls.
    ///
    /// With [`Subscription::Stands`] the driver calls [`look`](Self::look) for each message that
    /// names this waiter, and whenever messages may have been lost. A driver that subscribes only
    /// once the lock is busy begins with [`Subscription::NoQueue`]: the place in the queue still
    /// counts from the first request.
    ///
    /// Has no effect once a queue entry was sent, because the server would keep both entries.
    pub fn subscribed(&mut self, now: Instant, subscription: Subscription) {
        let has_queued = self.forgotten_at.is_some() && self.machine.queue_entry().is_some();
        if !has_queued && !self.settings.block_time.is_zero() {
            self.subscription = subscription;
            self.look(now);
        }
    }

    /// What to do now. `_is_first` is ignored: the server's queue decides the order.
    ///
    /// # Errors
    /// Why the lock was not acquired. Call [`cleanup`](Self::cleanup) then.
    pub fn step(&mut self, now: Instant, _is_first: bool) -> Result<Step<Grant>, Error> {
        loop {
            match self.machine.step(now) {
                machine::Step::Subscribe(_) => self.look(now),
                machine::Step::Ask(request, _) => {
                    self.is_in_doubt |= self.asked.replace(now).is_some();
                    let forgotten_at = now + self.settings.expiry + AFTER_LEASE;
                    self.forgotten_before = self.forgotten_at.replace(forgotten_at);
                    return Ok(Step::Ask(request));
                }
                machine::Step::Wait(until) => {
                    let polls = self.was_refused && self.subscription == Subscription::Impossible;
                    let until = if polls { until.min(self.queued.ask_at()) } else { until };
                    if until > now {
                        return Ok(Step::Wait(now.until(until)));
                    }
                    self.look(now);
                }
                machine::Step::Granted(granted) => {
                    let grant = self.grant(granted, now);
                    self.granted = Some(grant.shared());
                    return Ok(Step::Done(grant));
                }
                machine::Step::Failed(failure) => return Err(self.failed(failure, now)),
            }
        }
    }

    /// The lock may be free: the next step asks at once.
    pub fn look(&mut self, now: Instant) {
        self.machine.subscribed(now, now, Ok(self.subscription.clone()));
    }

    /// What came of the request.
    pub fn answered(&mut self, now: Instant, reply: Reply) {
        let Some(asked) = self.asked.take() else { return };
        let parsed = reply.clone().and_then(|value| AcquireReply::parse(&value));
        self.is_in_doubt |= parsed.as_ref().is_err_and(Fault::may_have_run);
        if parsed.as_ref().is_err_and(Fault::is_of_the_login) {
            // It was not executed.
            self.forgotten_at = self.forgotten_before;
        }
        self.was_refused = matches!(parsed, Ok(AcquireReply::Busy(_)));
        if let Ok(AcquireReply::Busy(busy)) = &parsed {
            let queued = &mut self.queued;
            queued.asked = asked;
            if let Some(place) = busy.place.filter(|place| place.ahead != queued.ahead) {
                (queued.ahead, queued.since) = (place.ahead, asked);
            }
        }
        self.machine.answered(now, answered(asked, now, reply));
    }

    /// The server runs no scripts after all, hence there is no queue. To be told before the reply
    /// of the request that showed it.
    pub fn without_scripts(&mut self, now: Instant) {
        if self.subscription != Subscription::NoQueue {
            self.subscription = Subscription::NoQueue;
            self.look(now);
        }
    }

    /// Releases what this has brought about: the lock, also where it was granted and the grant did
    /// not reach the user, or a place in the queue. `None`: there is neither.
    pub fn cleanup(&self, now: Instant) -> Option<Cleanup> {
        if let Some(grant) = &self.granted {
            return Some(grant.release(now).cleanup());
        }
        let mut until = self.forgotten_at?;
        let Requester { keys, token, .. } = self.requester.clone();
        let is_in_doubt = self.is_in_doubt || self.asked.is_some();
        let doubt = if is_in_doubt { Doubt::Anywhere } else { Doubt::None };
        let entry = self.machine.queue_entry();
        if entry.is_some() {
            // A release may have handed the lock to this waiter since its last request.
            until = until.max(now + self.machine.longest_lease());
        } else if self.was_refused && !is_in_doubt {
            return None;
        }
        let pending = PendingRelease::new(keys, token, until);
        Some(Cleanup::new(PendingRelease { entry, doubt, ..pending }))
    }

    fn grant(&self, granted: Granted, now: Instant) -> Grant {
        let hold_until = self.settings.max_hold.map(|longest| now + longest);
        let state = LeaseState::new(granted.deadline, self.settings.expiry, hold_until);
        let Requester { keys, token, label, .. } = self.requester.clone();
        Grant::new(Arc::new(Lease::new(keys, token, label, granted.fence, state)))
    }

    fn failed(&self, failure: Failure, now: Instant) -> Error {
        let key = &self.requester.keys.lock;
        let failure = match failure {
            Failure::Busy if self.requester.giver.is_some() => {
                return Error::Lost { key: key.clone(), reason: None };
            }
            Failure::Busy => NotAcquired::Busy { waited: self.started.until(now) },
            Failure::Unavailable(fault) | Failure::Hopeless(fault) => NotAcquired::Fault(fault),
        };
        Error::of_acquire(key, failure)
    }
}
