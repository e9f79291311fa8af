//! Stores or invalidates the result of a single flight.

use super::{Error, Reply, Step, keys_of};
use crate::Instant;
use crate::machine::reply_deadline;
use crate::protocol::flight::{MAX_RESULT_BYTES, check_ttl};
use crate::protocol::{Command, OwnerReply, Request};
use std::time::Duration;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A change of the stored result in progress.
#[derive(Debug)]
pub struct ResultWrite {
    request: Request,
    send_at: Instant,
    timeout_at: Instant,
    outcome: Option<Result<(), Error>>,
}

impl ResultWrite {
    /// Stores a result while `token` holds the lock of `key`, and wakes the callers that wait for
    /// it. Transient faults are retried only until `timeout_at`, because a lock that is renewed
    /// would otherwise be held for as long as the server refuses the result.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an invalid key or `ttl`, or a result above [`MAX_RESULT_BYTES`].
    pub fn store(
        key: &[u8],
        token: &str,
        result: &[u8],
        ttl: Duration,
        timeout_at: Instant,
    ) -> Result<Self, Error> {
        let keys = keys_of(key)?;
        check_ttl(ttl).map_err(|message| Error::Invalid { message })?;
        if result.len() > MAX_RESULT_BYTES {
            let message = format!(
                "the result for {:?} is {} bytes long, more than the limit of {MAX_RESULT_BYTES}: \
                 compress it, or store it elsewhere and return its name",
                keys.lock,
                result.len()
            );
            return Err(Error::Invalid { message });
        }
        let command = Command::StoreResult { token: token.into(), result: result.into(), ttl };
        Ok(Self::new(Request { keys, command }, timeout_at))
    }

    /// Deletes the result of `key`. Transient faults are retried until `timeout_at`.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an invalid key.
    pub fn invalidate(key: &[u8], timeout_at: Instant) -> Result<Self, Error> {
        Ok(Self::new(Request { keys: keys_of(key)?, command: Command::Invalidate }, timeout_at))
    }

    fn new(request: Request, timeout_at: Instant) -> Self {
        Self { request, send_at: Instant(0), timeout_at, outcome: None }
    }

    /// Until when to wait for the reply to a request that is sent at `now`.
    pub fn reply_deadline(&self, now: Instant) -> Instant {
        reply_deadline(now, self.timeout_at)
    }

    /// Returns the next action.
    ///
    /// # Errors
    /// [`Error::Lost`] if the token does not hold the lock, so that nothing was stored.
    /// [`Error::Fault`] if the server was unavailable or refused the request.
    pub fn step(&self, now: Instant) -> Result<Step<()>, Error> {
        match &self.outcome {
            Some(outcome) => outcome.clone().map(Step::Done),
            None if now < self.send_at => Ok(Step::Wait(now.until(self.send_at))),
            None => Ok(Step::Ask(self.request.clone())),
        }
    }

    /// Handles the reply to the last request.
    pub fn answered(&mut self, now: Instant, reply: Reply) {
        let key = self.request.keys.lock.clone();
        match reply.and_then(|value| OwnerReply::parse(&value)) {
            Ok(OwnerReply::Done) => self.outcome = Some(Ok(())),
            Ok(OwnerReply::NotOurs) => self.outcome = Some(Err(Error::Lost { key, reason: None })),
            Err(fault) if fault.may_pass() && now < self.timeout_at => {
                self.send_at = now + RETRY_PAUSE;
            }
            Err(fault) => self.outcome = Some(Err(Error::Fault { key, fault })),
        }
    }
}
