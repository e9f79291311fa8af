//! What can be told before a request is sent about whether its caller will rely on a write.

use super::effect::Effect;
use super::request::{Command, Request};

/// Whether a request is likely to end with a write that replicas have to acknowledge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prospect {
    /// It does unless the lock is lost.
    Likely,
    /// An acquire that has not queued before. It does if the lock is free.
    FirstTry,
    /// A waiter's acquire. It does if the lock has been handed to that waiter.
    Poll,
    /// It never does, or mostly reads.
    Unlikely,
}

impl Request {
    pub(crate) fn prospect(&self) -> Prospect {
        match &self.command {
            // Most callers of a single flight get a stored result.
            _ if self.joins_flight() => Prospect::Unlikely,
            Command::Acquire { ticket: 0, .. } => Prospect::FirstTry,
            Command::OnceBegin { token, .. } if token.is_empty() => Prospect::Unlikely,
            _ => match self.effect() {
                Effect::Takes => Prospect::Poll,
                Effect::Lengthens | Effect::Replaces | Effect::Records => Prospect::Likely,
                Effect::Releases | Effect::Reads => Prospect::Unlikely,
            },
        }
    }
}
