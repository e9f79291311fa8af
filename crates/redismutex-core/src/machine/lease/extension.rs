//! One renewal or extension, and how it ends.

use crate::Instant;
use crate::protocol::{Command, Fault};
use std::sync::Arc;
use std::time::Duration;

/// One request to renew or extend a lease.
#[derive(Debug)]
pub struct Extension {
    pub(super) id: u64,
    /// The TTL to request.
    pub(super) length: Duration,
    /// The expiry that the user asked for; `None` for a renewal.
    pub(super) requested_expiry: Option<Duration>,
    pub(super) change: TtlChange,
    /// Whether the request reaches the limit of the hold, so that no renewal follows.
    pub(super) is_last: bool,
}

/// What a request does to the TTL of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TtlChange {
    Keeps,
    Lengthens,
    /// It overwrites even a longer one.
    Replaces,
}

impl Extension {
    /// A renewal that never shortens the TTL.
    pub(super) fn renewal(id: u64, length: Duration) -> Self {
        Self { id, length, requested_expiry: None, change: TtlChange::Lengthens, is_last: false }
    }

    /// The command to send.
    pub fn command(&self, token: &Arc<str>) -> Command {
        let token = token.clone();
        let expiry = self.length;
        match self.change {
            TtlChange::Keeps => Command::Confirm { token, expiry },
            TtlChange::Lengthens => Command::Renew { token, expiry },
            TtlChange::Replaces => Command::Extend { token, expiry, seen_end: None, fence: None },
        }
    }
}

/// How a renewal or an extension ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExtensionResult {
    /// The lease was extended. The next renewal is due at this instant.
    Extended(Instant),
    /// The lock is lost.
    Lost,
    /// The request failed and the deadline is unchanged. Retry at this instant.
    RetryAt(Instant),
    /// The server refused an extension with an error that a retry would not fix.
    Refused(Fault),
}
