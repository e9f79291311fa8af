//! Telling the server how a run went.

use super::{Error, Reply, Step};
use crate::Instant;
use crate::engine::Lease;
use crate::machine::ONCE_RETRY_PAUSE;
use crate::protocol::{Command, OwnerReply, Request};
use std::sync::Arc;

/// Notes how a run went, under its lock.
pub struct NoteEnd {
    request: Request,
    lease: Arc<Lease>,
    ask_at: Instant,
    over: Option<Result<(), Error>>,
}

impl NoteEnd {
    pub(super) fn new(lease: Arc<Lease>, exit_code: u8) -> Self {
        let (keys, token) = (lease.keys.clone(), lease.token.clone());
        let command = Command::OnceEnd { token, exit_code: Some(exit_code) };
        Self { request: Request { keys, command }, lease, ask_at: Instant(0), over: None }
    }

    /// What to do now. Asks until the server answers, or the lock is no longer ours.
    ///
    /// # Errors
    /// [`Error::Fault`] where the server did not answer in time, or refuses.
    pub fn step(&self, now: Instant) -> Result<Step<()>, Error> {
        match &self.over {
            Some(outcome) => outcome.clone().map(Step::Done),
            None if now < self.ask_at => Ok(Step::Wait(now.until(self.ask_at))),
            None => Ok(Step::Ask(self.request.clone())),
        }
    }

    /// What came of the request.
    pub fn answered(&mut self, now: Instant, reply: Reply) {
        match reply.and_then(|value| OwnerReply::parse(&value)) {
            // Another run may have begun since the lock was lost: the release tells.
            Ok(_) => self.over = Some(Ok(())),
            Err(fault) if fault.may_pass() && self.lease.is_valid(now) => {
                self.ask_at = now + ONCE_RETRY_PAUSE;
            }
            Err(fault) => {
                let key = self.lease.keys.lock.clone();
                self.over = Some(Err(Error::Fault { key, fault }));
            }
        }
    }
}
