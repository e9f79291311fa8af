//! Drives [`machine::Acquisition`] over the driver's client.
//!
//! A waiter joins the server's queue with its first request. A lock that is handed to a sleeping
//! waiter is idle until it wakes, so a waiter without a subscription polls often near the front.

use super::{Cleanup, Error, Grant, Operation, Reply, Step, keys_of, response};
use crate::engine::{Lease, UptimeCheck};
use crate::machine::{
    self, AFTER_LEASE, Doubt, Failure, GrantedLease, LeaseState, PendingRelease, Requester,
    Subscription, WaiterId,
};
use crate::protocol::{AcquireReply, Fault, FaultKind, PUBLISH_REFUSED, flight};
use crate::{Instant, Settings, TimeLimits};
use std::sync::Arc;
use std::time::Duration;

/// A polling waiter sleeps this long for each waiter ahead.
const SLEEP_PER_WAITER: Duration = Duration::from_millis(5);
/// A waiter sleeps at least the time since the queue last moved, divided by this.
const SLEEP_DIVISOR: u32 = 4;
const SHORTEST_SLEEP: Duration = Duration::from_millis(3);

/// The position of a polling waiter in the server's queue.
#[derive(Debug)]
struct QueuePosition {
    /// The number of waiters ahead that would notice a free lock first.
    ahead: u32,
    /// When the position last changed.
    since: Instant,
    sent_at: Instant,
}

impl QueuePosition {
    fn send_at(&self) -> Instant {
        let stalled = self.since.until(self.sent_at) / SLEEP_DIVISOR;
        self.sent_at + stalled.max(SLEEP_PER_WAITER * self.ahead.min(100)).max(SHORTEST_SLEEP)
    }
}

/// The driver's client has its own timeouts and retries, so only a quick fault is repeated here.
fn new_machine(requester: &Requester, settings: &Settings, now: Instant) -> machine::Acquisition {
    let mut machine = machine::Acquisition::new(requester.clone(), settings, now, None);
    machine.set_limits(TimeLimits::default().for_optional_call());
    machine
}

/// An acquisition in progress. Ends with a [`Grant`].
#[derive(Debug)]
pub struct Acquisition {
    machine: machine::Acquisition,
    requester: Requester,
    settings: Settings,
    started: Instant,
    /// When `step` returned the request in flight.
    sent_at: Option<Instant>,
    subscription: Subscription,
    queued: QueuePosition,
    /// Whether the last reply was "busy". Only then does `queued` decide when to poll.
    was_busy: bool,
    /// Whether the server has turned away every request so far.
    was_turned_away: bool,
    /// The latest expiry of a lock that a request may have taken; `None` before the first request.
    expires_at: Option<Instant>,
    /// The value of `expires_at` before the request in flight was sent.
    previous_expires_at: Option<Instant>,
    granted: Option<Grant>,
    /// Whether a reply may be lost. With a connection pool, its request may still run at any time.
    is_in_doubt: bool,
    /// For a downgrade, the end of the write lock's `min_hold`.
    pub(super) kept_until: Instant,
}

impl Acquisition {
    /// `has_scripts` is whether the server runs scripts, and so keeps a queue. A share puts its
    /// permits and its limit before `owner_token`; see [`token`](Self::token).
    ///
    /// # Errors
    /// [`Error::Invalid`] for an invalid key or invalid settings.
    pub fn new(
        key: &[u8],
        owner_token: &str,
        settings: &Settings,
        has_scripts: bool,
        now: Instant,
    ) -> Result<Self, Error> {
        Self::from(None, key, owner_token, settings, has_scripts, now)
    }

    /// Takes over the lock held with `previous_token`. Fails with [`Error::Lost`] if that token
    /// does not hold the lock.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn adopt(
        key: &[u8],
        previous_token: &str,
        owner_token: &str,
        settings: &Settings,
        has_scripts: bool,
        now: Instant,
    ) -> Result<Self, Error> {
        let settings = settings.for_single_try();
        Self::from(Some(previous_token.into()), key, owner_token, &settings, has_scripts, now)
    }

    /// Waits for the result of a single flight, or for its lock. If [`result`](Self::result)
    /// returns one, the acquisition is over, and the driver must not call `step` again.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn join_flight(
        key: &[u8],
        unique_token: &str,
        settings: &Settings,
        now: Instant,
    ) -> Result<Self, Error> {
        let mut this = Self::new(key, unique_token, settings, true, now)?;
        // The token is set afterwards, because no other acquisition may have its prefix.
        this.requester.token = flight::token(unique_token);
        this.machine = new_machine(&this.requester, settings, now);
        this.look(now);
        Ok(this)
    }

    /// The result that another caller of a single flight has computed.
    pub fn result(&self) -> Option<&Arc<[u8]>> {
        self.machine.result()
    }

    fn from(
        previous_token: Option<Arc<str>>,
        key: &[u8],
        owner_token: &str,
        settings: &Settings,
        has_scripts: bool,
        now: Instant,
    ) -> Result<Self, Error> {
        settings.check_values().map_err(|message| Error::Invalid { message })?;
        let token = settings.share.token(owner_token.into(), previous_token.as_deref());
        let token = token.map_err(|message| Error::Invalid { message })?;
        let mut keys = keys_of(key)?;
        let label = settings.label.clone();
        Arc::make_mut(&mut keys).fence_retention = settings.fence_retention;
        Arc::make_mut(&mut keys).mutex_expiry = settings.mutex_expiry;
        let requester = Requester { keys, token, label, id: WaiterId::NONE, previous_token };
        let queues = has_scripts && !settings.wait.is_try();
        let mut acquisition = Self {
            machine: new_machine(&requester, settings, now),
            requester,
            settings: settings.clone(),
            started: now,
            sent_at: None,
            subscription: if queues { Subscription::Impossible } else { Subscription::NoQueue },
            queued: QueuePosition { ahead: 0, since: now, sent_at: now },
            was_busy: false,
            was_turned_away: true,
            expires_at: None,
            previous_expires_at: None,
            granted: None,
            is_in_doubt: false,
            kept_until: Instant(0),
        };
        acquisition.look(now);
        Ok(acquisition)
    }

    /// The owner token, as the server stores it and names it in messages to this waiter.
    pub fn token(&self) -> &str {
        &self.requester.token
    }

    /// Sets how this waiter learns of a grant. By default the waiter queues and polls.
    ///
    /// With [`Subscription::Stands`] the driver calls [`look`](Self::look) for each message to this
    /// waiter, and whenever messages may have been lost. A driver that subscribes only after a busy
    /// reply starts with [`Subscription::NoQueue`].
    ///
    /// Has no effect once a queue entry was sent, because the server would keep both entries.
    pub fn subscribed(&mut self, now: Instant, subscription: Subscription) {
        let has_queued = self.expires_at.is_some() && self.machine.queue_entry().is_some();
        if !has_queued && !self.settings.wait.is_try() {
            self.subscription = subscription;
            self.look(now);
        }
    }

    /// Returns the next action.
    ///
    /// # Errors
    /// Why the lock was not acquired. Call [`cleanup`](Self::cleanup) then.
    pub fn step(&mut self, now: Instant) -> Result<Step<Grant>, Error> {
        loop {
            match self.machine.step(now) {
                machine::Step::Subscribe(_) => self.look(now),
                machine::Step::Ask(request, _) => {
                    self.is_in_doubt |= self.sent_at.replace(now).is_some();
                    let expires_at = now + self.settings.first_lease() + AFTER_LEASE;
                    self.previous_expires_at = self.expires_at.replace(expires_at);
                    return Ok(Step::Ask(request));
                }
                machine::Step::Wait(until) => {
                    let polls = self.was_busy && self.subscription == Subscription::Impossible;
                    let until = if polls { until.min(self.queued.send_at()) } else { until };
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

    /// The warning that the driver should log once, if the waiter has to poll.
    pub fn warning(&self) -> Option<String> {
        self.machine.misses_messages().then(|| format!("waiters poll: {PUBLISH_REFUSED}"))
    }

    /// Whether the driver should send its requests with an [`UptimeCheck`]. A caller that would
    /// work without the lock does not wait, because a lock can only protect it.
    pub fn awaits_young_server(&self) -> bool {
        !self.machine.fails_fast()
    }

    /// The fault that is being retried, if any.
    pub fn last_fault(&self) -> Option<&crate::protocol::Fault> {
        self.machine.last_fault()
    }

    /// Makes the next step a request, because the lock may be free.
    pub fn look(&mut self, now: Instant) {
        self.machine.subscribed(now, now, Ok(self.subscription.clone()));
    }

    /// Handles the reply to the last request.
    pub fn answered(&mut self, now: Instant, reply: Reply) {
        let Some(sent_at) = self.sent_at.take() else { return };
        let parsed = reply.clone().and_then(|value| AcquireReply::parse(&value));
        self.is_in_doubt |= parsed.as_ref().is_err_and(Fault::may_have_run);
        // The driver's client may have run the request, lost the reply, and then failed to log in
        // for a retry of its own.
        self.is_in_doubt |= parsed.as_ref().is_err_and(Fault::is_auth_failure);
        self.was_turned_away &= parsed.as_ref().is_err_and(Fault::turns_request_away);
        // A denial without a code comes from `ClientRequest`, which has then sent nothing.
        let is_unsent = |fault: &Fault| fault.kind == FaultKind::Denied && fault.code.is_empty();
        if parsed.as_ref().is_err_and(is_unsent) {
            // The request was not executed, so it left nothing to release.
            self.expires_at = self.previous_expires_at;
        }
        self.was_busy = matches!(parsed, Ok(AcquireReply::Busy(_)));
        if let Ok(AcquireReply::Busy(busy)) = &parsed {
            let queued = &mut self.queued;
            queued.sent_at = sent_at;
            if let Some(place) = busy.place.filter(|place| place.ahead != queued.ahead) {
                queued.ahead = place.ahead;
                queued.since = sent_at;
            }
        }
        if let Err(fault) = &parsed {
            self.machine.on_pause(now, fault, UptimeCheck::pause_allowance(&self.settings));
        }
        self.machine.on_response(now, response(sent_at, now, reply));
    }

    /// Switches to polling without a queue. Call this before passing on the reply that showed that
    /// the server refuses scripts.
    pub fn without_scripts(&mut self, now: Instant) {
        if self.subscription != Subscription::NoQueue {
            self.subscription = Subscription::NoQueue;
            self.look(now);
        }
    }

    /// Returns the cleanup for any lock or queue entry of this acquisition, including a grant that
    /// never reached the user. `None` if there is neither, or for an adoption under the same token.
    pub fn cleanup(&self, now: Instant) -> Option<Cleanup> {
        if self.requester.previous_token.as_ref() == Some(&self.requester.token) {
            return None;
        }
        if let Some(grant) = &self.granted {
            return Some(grant.release(now).cleanup());
        }
        let mut until = self.expires_at?;
        let Requester { keys, token, .. } = self.requester.clone();
        let is_in_doubt = self.is_in_doubt || self.sent_at.is_some();
        let doubt = if is_in_doubt { Doubt::Anywhere } else { Doubt::None };
        let entry = self.machine.queue_entry();
        if self.result().is_some() && !is_in_doubt {
            return None;
        }
        if entry.is_some() {
            // A release may have handed the lock to this waiter since its last request.
            until = until.max(now + self.machine.longest_lease());
        } else if self.was_busy && !is_in_doubt {
            return None;
        }
        let mut pending = PendingRelease::new(keys, token, until);
        pending.is_precaution = self.granted.is_none();
        pending.was_turned_away = self.was_turned_away;
        let first_entry = self.machine.first_entry();
        Some(Cleanup::new(PendingRelease { entry, first_entry, doubt, ..pending }))
    }

    fn grant(&self, granted: GrantedLease, now: Instant) -> Grant {
        let hold_until = self.settings.max_hold.map(|longest| now + longest);
        // This driver cannot restore a lock or confirm it in the background, so the reply counts
        // for the whole lease.
        let mut state = LeaseState::new(granted.end, self.settings.expiry, hold_until);
        state.keep_until(self.kept_until);
        let Requester { keys, token, label, .. } = self.requester.clone();
        let mut lease = Lease::new(keys, token, label, granted.fence, state);
        lease.patience = self.settings.patience;
        let resumes_at = self.machine.block_time.resumes_at();
        lease.resumed_at = (self.started < resumes_at).then(|| resumes_at.min(now));
        Grant(Arc::new(lease))
    }

    fn failed(&self, failure: Failure, now: Instant) -> Error {
        let key = self.requester.keys.lock.clone();
        let is_adoption = self.requester.previous_token.is_some();
        match failure {
            Failure::Busy if is_adoption => Error::Lost { key, reason: None },
            Failure::Busy | Failure::Computed(_) => {
                Error::Busy { key, waited: self.started.until(now) }
            }
            Failure::Unavailable(fault) | Failure::Permanent(fault) => {
                Error::Fault { key, fault: fault.of_acquisition(), operation: Operation::Acquire }
            }
        }
    }
}
