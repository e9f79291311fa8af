//! The state of one lease: its deadline, its renewals, its end.

mod extension;

pub use extension::{Extended, Extension};

use super::{Doubt, Response};
use crate::lease::{deadline, length_for};
use crate::protocol::{Fault, FaultKind, OwnerReply};
use crate::{ConnectionId, Instant};
use std::time::Duration;

/// A lease is renewed after this part of it.
const RENEW_AFTER_DIVISOR: u32 = 3;
/// No renewal follows the last one sooner than after this part of what is left: where the way is
/// long, or where a late request may still cut the lease, each would be due at once.
const MIN_RENEWAL_GAP_DIVISOR: u32 = 3;
/// A shorter lease would end before its reply arrives, so it is not requested.
const SHORTEST_RENEWAL: Duration = Duration::from_millis(10);
/// With less time left there is no further attempt.
const SHORTEST_RETRY_PAUSE: Duration = Duration::from_millis(1);
/// For this long after an extension has ended, replies to earlier requests may still arrive.
pub(crate) const LATE_REPLY_WINDOW: Duration = Duration::from_secs(10);

/// Whether the lock is ours.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It is, until the deadline.
    Held,
    /// Released, leaked or dropped.
    Ended,
    /// No longer ours, for good.
    Lost(LossReason),
}

/// Why a lock was lost.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LossReason {
    /// The lease ended before a renewal succeeded; with the last fault, if there was one.
    Expired(Option<Fault>),
    /// The key was deleted, or somebody else has it.
    TakenAway,
    /// It was held for `max_hold`.
    MaxHold,
}

/// An extension that replaces what is left, and whose execution may still cut the lease.
#[derive(Debug)]
struct Replacement {
    id: u64,
    length: Duration,
    state: Progress,
}

#[derive(Debug, PartialEq, Eq)]
enum Progress {
    /// No reply yet. The connection that carries it, once it is written.
    UnderWay(Option<(Option<ConnectionId>, Instant)>),
    /// There will be no reply, and it may still be executed: by this connection, after that
    /// instant. Without a connection, no later reply rules that out.
    Unanswered(Option<ConnectionId>, Instant),
    /// It was executed, or never will be.
    Over(Instant),
}

/// The state of one lease.
#[derive(Debug)]
pub struct LeaseState {
    phase: Phase,
    deadline: Instant,
    expiry: Duration,
    hold_until: Option<Instant>,
    renews: bool,
    /// The last renewal before `hold_until` has succeeded.
    is_last: bool,
    replacements: Vec<Replacement>,
    next_id: u64,
    /// Why the last renewal failed.
    fault: Option<Fault>,
}

impl LeaseState {
    /// A lease that was granted until `deadline`.
    pub fn new(deadline: Instant, expiry: Duration, hold_until: Option<Instant>) -> Self {
        Self {
            phase: Phase::Held,
            deadline: hold_until.map_or(deadline, |until| deadline.min(until)),
            expiry,
            hold_until,
            renews: true,
            is_last: false,
            replacements: Vec::new(),
            next_id: 0,
            fault: None,
        }
    }

    /// The lease ends by itself. It is only shown to a server that may have forgotten it.
    #[must_use]
    pub fn without_renewal(self) -> Self {
        Self { renews: false, ..self }
    }

    /// Whether the lock is ours.
    pub fn phase(&self) -> &Phase {
        &self.phase
    }

    /// The local end of the lease.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// How long the lease lasts after each renewal.
    pub fn expiry(&self) -> Duration {
        self.expiry
    }

    /// Why the last renewal failed; `None` after one that succeeded.
    pub fn renewal_fault(&self) -> Option<&Fault> {
        self.fault.as_ref()
    }

    /// Whether the lock is ours now, by the clock: no timer has to have run for that.
    pub fn is_valid(&self, now: Instant) -> bool {
        self.phase == Phase::Held && now < self.deadline
    }

    /// For how long the lock is guaranteed to be ours.
    pub fn remaining(&self, now: Instant) -> Duration {
        if self.is_valid(now) { now.until(self.deadline) } else { Duration::ZERO }
    }

    /// When the lease is to be renewed.
    pub fn renewal_due(&self, now: Instant) -> Instant {
        if !self.renews {
            return Instant::NEVER;
        }
        let due = self.deadline.earlier(self.expiry - self.expiry / RENEW_AFTER_DIVISOR);
        due.max(now + now.until(self.deadline) / MIN_RENEWAL_GAP_DIVISOR)
    }

    /// Begins a renewal. `None`: the lease has ended, or is to end by itself. `replaces`: it is
    /// carried by a command that replaces what is left, as all do without scripts.
    pub fn renew(&mut self, now: Instant, replaces: bool) -> Option<Extension> {
        if !self.renews {
            // What is left of it: a record that the server still has stays as it is.
            let left = self.remaining(now);
            let (length, is_shown) = (length_for(left), !replaces && left >= SHORTEST_RENEWAL);
            let id = self.id();
            return is_shown.then_some(Extension {
                id,
                length,
                asked: None,
                replaces,
                is_last: false,
            });
        }
        let length = self.length(now, self.expiry)?;
        if length < self.expiry {
            // The last renewal before `max_hold` ends: the server must not keep the lock for longer
            // either. Its length is computed by our clock, or the deadline would move forward
            // without a new timer.
            let length = length_for(length);
            return Some(Extension { is_last: true, ..self.replace(now, length, None) });
        }
        if replaces {
            return Some(self.replace(now, length, None));
        }
        let id = self.id();
        Some(Extension { id, length, asked: None, replaces: false, is_last: false })
    }

    /// Begins an extension to `expiry` from now. `None`: the lease has ended.
    pub fn extend(&mut self, now: Instant, expiry: Duration) -> Option<Extension> {
        let length = self.length(now, expiry)?;
        Some(self.replace(now, length, Some(expiry)))
    }

    /// `expiry`, but never past the longest time that the lock may be held.
    fn length(&self, now: Instant, expiry: Duration) -> Option<Duration> {
        if !self.is_valid(now) {
            return None;
        }
        let left = self.hold_until.map_or(Duration::MAX, |until| now.until(until));
        (left >= SHORTEST_RENEWAL).then(|| expiry.min(left))
    }

    /// A shorter lease counts from now on, whether or not the reply comes.
    fn replace(&mut self, now: Instant, length: Duration, asked: Option<Duration>) -> Extension {
        let id = self.id();
        self.replacements.push(Replacement { id, length, state: Progress::UnderWay(None) });
        self.deadline = self.deadline.min(deadline(now, length));
        Extension { id, length, asked, replaces: true, is_last: false }
    }

    /// An earlier request of the acquisition, to which no reply came, may still give the lease this
    /// length.
    pub fn may_be_cut(&mut self, now: Instant, length: Duration, doubt: Doubt) {
        let by = match doubt {
            Doubt::None => return,
            Doubt::On(connection) => Some(connection),
            Doubt::Anywhere => None,
        };
        let id = self.id();
        self.replacements.push(Replacement { id, length, state: Progress::Unanswered(by, now) });
    }

    fn id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// The request is about to be written. `None`: to several servers, or over a pool.
    pub fn written(
        &mut self,
        now: Instant,
        extension: &Extension,
        connection: Option<ConnectionId>,
    ) {
        if let Some(it) = self.replacements.iter_mut().find(|it| it.id == extension.id) {
            it.state = Progress::UnderWay(Some((connection, now)));
        }
    }

    /// The caller no longer waits for the reply. If the request was written, it may still be
    /// executed.
    pub fn abandoned(&mut self, now: Instant, extension: &Extension) {
        if let Some(it) = self.replacements.iter_mut().find(|it| it.id == extension.id) {
            it.state = match it.state {
                Progress::UnderWay(Some((connection, at))) => Progress::Unanswered(connection, at),
                _ => Progress::Over(now),
            };
        }
    }

    /// What came of a renewal or an extension. Only a reply that proves the lease moves the
    /// deadline, and only one that disproves it is a loss.
    pub fn answered(
        &mut self,
        now: Instant,
        extension: &Extension,
        answered: Response,
    ) -> Extended {
        let Response { sent, connection, reply, .. } = answered;
        let reply = reply.and_then(|value| OwnerReply::parse(&value));
        match &reply {
            Err(fault) if fault.may_have_run() => self.abandoned(now, extension),
            Err(_) => self.over(now, extension),
            Ok(_) => {
                self.over(now, extension);
                if let Some(connection) = connection {
                    self.executed_before(now, connection, sent);
                }
            }
        }
        match reply {
            Ok(OwnerReply::Done) => self.proved(now, sent, extension),
            Ok(OwnerReply::NotOurs) => self.taken_away(now),
            Err(fault) if fault.kind == FaultKind::WrongType => self.taken_away(now),
            Err(fault) if extension.asked.is_some() && !fault.may_pass() => {
                Extended::Refused(fault)
            }
            Err(fault) => {
                self.fault = Some(fault);
                let pause = retry_pause(self.expiry).min(now.until(self.deadline) / 2);
                let is_over = pause < SHORTEST_RETRY_PAUSE;
                Extended::RetryAt(if is_over { self.deadline } else { now + pause })
            }
        }
    }

    fn over(&mut self, now: Instant, extension: &Extension) {
        if let Some(it) = self.replacements.iter_mut().find(|it| it.id == extension.id) {
            it.state = Progress::Over(now);
        }
        let is_recent = |it: &Replacement| !matches!(it.state, Progress::Over(at) if at + LATE_REPLY_WINDOW < now);
        self.replacements.retain(is_recent);
    }

    /// A connection executes in order: what it was given before an answered request has been
    /// executed too.
    fn executed_before(&mut self, now: Instant, connection: ConnectionId, sent: Instant) {
        for it in &mut self.replacements {
            if matches!(it.state, Progress::Unanswered(Some(by), at) if by == connection && at < sent)
            {
                it.state = Progress::Over(now);
            }
        }
    }

    fn proved(&mut self, now: Instant, sent: Instant, extension: &Extension) -> Extended {
        if self.phase != Phase::Held {
            return Extended::Lost;
        }
        if now >= self.deadline {
            // Past its deadline it is lost, whatever a late reply says.
            self.expire(now);
            return Extended::Lost;
        }
        self.fault = None;
        if let Some(asked) = extension.asked {
            self.expiry = asked;
        }
        let proved = deadline(sent, self.guaranteed(sent, extension));
        let proved = self.hold_until.map_or(proved, |until| proved.min(until));
        // For a reply that is older, the extensions that may have shortened the lease are no longer
        // known: the process may have been stopped.
        if now < sent + LATE_REPLY_WINDOW {
            self.deadline = self.deadline.max(proved);
        }
        if now >= self.deadline {
            return Extended::Lost;
        }
        self.is_last = extension.is_last;
        Extended::Lasts(if extension.is_last { self.deadline } else { self.renewal_due(now) })
    }

    /// What a reply to a request that was sent at `sent` guarantees: no more than any replacement
    /// leaves that may be executed after it.
    fn guaranteed(&self, sent: Instant, extension: &Extension) -> Duration {
        let may_cut = |it: &&Replacement| {
            it.id != extension.id && !matches!(it.state, Progress::Over(at) if at <= sent)
        };
        let cuts = self.replacements.iter().filter(may_cut).map(|it| it.length);
        cuts.min().map_or(extension.length, |least| extension.length.min(least))
    }

    fn taken_away(&mut self, now: Instant) -> Extended {
        // After its deadline it may simply have expired.
        if !self.expire(now) && self.lose(LossReason::TakenAway) {
            // The server has answered: an earlier outage is not the cause of the loss.
            self.fault = None;
        }
        Extended::Lost
    }

    /// The deadline may have passed. Returns whether the lease was lost by that, just now.
    pub fn expire(&mut self, now: Instant) -> bool {
        now >= self.deadline && self.lose(self.reason_to_end())
    }

    /// Why the lock is lost, if it is, by the clock: no timer has to have run for that.
    pub fn loss(&self, now: Instant) -> Option<LossReason> {
        match &self.phase {
            Phase::Lost(reason) => Some(reason.clone()),
            Phase::Held if now >= self.deadline => Some(self.reason_to_end()),
            Phase::Held | Phase::Ended => None,
        }
    }

    /// Why the lease ends at its deadline.
    fn reason_to_end(&self) -> LossReason {
        let held_to_the_end = self.is_last || self.hold_until.is_some_and(|it| it <= self.deadline);
        match held_to_the_end {
            true => LossReason::MaxHold,
            false => LossReason::Expired(self.fault.clone()),
        }
    }

    /// The lock is not ours. Returns whether that is news.
    pub fn lose(&mut self, reason: LossReason) -> bool {
        let is_news = self.phase == Phase::Held;
        if is_news {
            self.phase = Phase::Lost(reason);
        }
        is_news
    }

    /// The guard has released or leaked the lock: from now on it is neither renewed nor lost.
    pub fn end(&mut self) {
        if self.phase == Phase::Held {
            self.phase = Phase::Ended;
        }
    }
}

/// Short enough for several attempts before the deadline, long enough not to overload a server.
fn retry_pause(expiry: Duration) -> Duration {
    (expiry / 20).clamp(Duration::from_millis(5), Duration::from_millis(500))
}

#[cfg(test)]
#[path = "lease_tests.rs"]
mod tests;
