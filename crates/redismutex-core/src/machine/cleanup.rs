//! Retries a release until the server has neither the lock nor the waiter.

use super::Response;
use crate::protocol::{Command, LockKeys, Request, Value};
use crate::{ConnectionId, Fence, Instant};
use std::sync::Arc;
use std::time::Duration;

/// The server may end a lease this much later than it was told to.
pub(crate) const AFTER_LEASE: Duration = Duration::from_millis(500);
/// The pause after the first attempt that failed; it doubles with each.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause where the server has nothing left, but an unanswered request may still take
/// the lock.
const LONGEST_PAUSE_IN_DOUBT: Duration = Duration::from_secs(30);

/// Whether an earlier request may still be executed, and take the lock after its release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Doubt {
    /// None is.
    #[default]
    None,
    /// One may be, on this connection: a release that is answered there was executed after it.
    On(ConnectionId),
    /// One may arrive at any time.
    Anywhere,
}

impl Doubt {
    /// Whether `response` came over the one connection in doubt, which executes in order.
    pub fn is_cleared_by(self, response: &Response) -> bool {
        response.connection.map(Self::On) == Some(self)
    }

    /// Doubt from two sources.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::None, doubt) | (doubt, Self::None) => doubt,
            (Self::On(one), Self::On(two)) if one == two => self,
            _ => Self::Anywhere,
        }
    }
}

/// What those that wait for a lock have been told of its release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Notified {
    /// Nothing, and nothing is to be told: an acquisition failed, and those that split the votes
    /// would wake each other without end.
    #[default]
    Nothing,
    /// Nothing yet, though a guard had it.
    NotYet,
    /// That it is released.
    Released,
}

/// The guard that brought a release about, until it is known what became of its lock.
#[derive(Clone, Debug)]
pub struct DroppedGuard {
    /// What the holder says of itself.
    pub label: Arc<str>,
    /// The fencing token.
    pub fence: Option<Fence>,
    /// The lock was ours until then, unless somebody took it away.
    pub deadline: Instant,
}

/// Something to be given back.
#[derive(Clone, Debug)]
pub struct PendingRelease {
    /// The lock.
    pub keys: Arc<LockKeys>,
    /// The owner token of the acquisition.
    pub token: Arc<str>,
    /// Its entry in the queue, where it may have one.
    pub entry: Option<Arc<[u8]>>,
    /// After this the server has forgotten it by itself.
    pub until: Instant,
    /// Whether one release is enough.
    pub doubt: Doubt,
    /// How many attempts were answered or failed.
    pub tries: u32,
    /// Where a guard was dropped whose end nobody has been told of yet.
    pub guard: Option<DroppedGuard>,
    /// Whether those that wait for the lock have been told.
    pub told: Notified,
}

impl PendingRelease {
    /// The release of a lock that `token` may hold until then.
    pub fn new(keys: Arc<LockKeys>, token: Arc<str>, until: Instant) -> Self {
        let (entry, doubt, guard) = (None, Doubt::None, None);
        Self { keys, token, entry, until, doubt, tries: 0, guard, told: Notified::Nothing }
    }

    /// What to ask the server.
    pub fn request(&self) -> Request {
        let Self { keys, token, entry, .. } = self;
        let command = Command::Release { token: token.clone(), entry: entry.clone() };
        Request { keys: keys.clone(), command }
    }

    /// Whether the first answer says that somebody took the lock away from `guard`. Where a request
    /// without a reply is under way, that may have released it.
    pub fn was_taken_away(&self, guard: &DroppedGuard, answered: &Response) -> bool {
        let is_gone = matches!(answered.reply, Ok(Value::Int(0)));
        is_gone && self.doubt == Doubt::None && answered.read < guard.deadline
    }

    /// What follows from an answer: `None`, it is over; else when to ask again.
    pub fn answered(&mut self, now: Instant, answered: &Response) -> Option<Instant> {
        if answered.reply.is_err() && self.told == Notified::Released {
            // Whoever asked since found the lock still taken.
            self.told = Notified::NotYet;
        }
        let is_over = match &answered.reply {
            Ok(_) => matches!(self.doubt, Doubt::None) || self.doubt.is_cleared_by(answered),
            Err(fault) => !fault.is_worth_another_try(),
        };
        if is_over || now >= self.until {
            return None;
        }
        let longest = if answered.reply.is_ok() { LONGEST_PAUSE_IN_DOUBT } else { LONGEST_PAUSE };
        let pause = (FIRST_PAUSE * 2u32.pow(self.tries.min(10))).min(longest);
        self.tries += 1;
        // Once more when the lease has ended, whatever the pause: a late request may have taken the
        // lock by then.
        Some((now + pause).min(self.until))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Fault;

    const NOW: Instant = Instant(1_000_000_000);

    fn pending(doubt: Doubt) -> PendingRelease {
        let keys = LockKeys::of(b"key").unwrap().into();
        let until = NOW + Duration::from_secs(7);
        PendingRelease { doubt, ..PendingRelease::new(keys, "token".into(), until) }
    }

    fn done(connection: u64) -> Response {
        let connection = Some(ConnectionId(connection));
        Response { sent: NOW, read: NOW, connection, reply: Ok(Value::Int(0)) }
    }

    #[test]
    fn one_answer_is_enough_unless_a_request_may_come_late() {
        assert_eq!(pending(Doubt::None).answered(NOW, &done(2)), None);
        assert_eq!(pending(Doubt::On(ConnectionId(2))).answered(NOW, &done(2)), None);
        assert!(pending(Doubt::On(ConnectionId(1))).answered(NOW, &done(2)).is_some());
        assert!(pending(Doubt::Anywhere).answered(NOW, &done(2)).is_some());
    }

    #[test]
    fn release_is_tried_until_the_lease_has_ended() {
        let mut pending = pending(Doubt::Anywhere);
        let (mut now, mut tries) = (NOW, 0);
        while let Some(next) = pending.answered(now, &done(2)) {
            assert!(next > now && next <= pending.until);
            (now, tries) = (next, tries + 1);
        }
        assert_eq!(now, pending.until);
        assert!(tries < 10, "{tries}");
    }

    #[test]
    fn refusal_that_will_not_change_ends_it() {
        let refused =
            Response::fault(NOW, NOW, Some(ConnectionId(1)), Fault::of_server("WRONGTYPE a list"));
        assert_eq!(pending(Doubt::None).answered(NOW, &refused), None);
    }

    #[test]
    fn doubt_on_two_connections_is_doubt_anywhere() {
        assert_eq!(
            Doubt::On(ConnectionId(1)).and(Doubt::On(ConnectionId(1))),
            Doubt::On(ConnectionId(1))
        );
        assert_eq!(Doubt::On(ConnectionId(1)).and(Doubt::On(ConnectionId(2))), Doubt::Anywhere);
        assert_eq!(Doubt::None.and(Doubt::On(ConnectionId(2))), Doubt::On(ConnectionId(2)));
    }
}
