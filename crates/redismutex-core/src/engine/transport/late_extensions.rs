//! Tracks extensions that one server had not answered when the quorum decided. If the server
//! executes one late, it can still shorten the lease there.

use crate::machine::LATE_REPLY_WINDOW;
use crate::sync::{Mutex, lock};
use crate::{ConnectionId, Instant};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The lease extensions that one server of a quorum had not answered when the majority decided.
/// The server may still execute them, and so shorten the lease.
#[derive(Default)]
pub(crate) struct LateExtensions(Mutex<Vec<LateExtension>>);

struct LateExtension {
    /// The owner token. Weak, so that the entry can be removed once the token is no longer used.
    token: Weak<str>,
    length: Duration,
    connection: ConnectionId,
    sent: Instant,
    /// When a later reply proved that the extension was executed; `None` until then.
    executed_at: Option<Instant>,
}

impl LateExtensions {
    /// Records an extension that was written, and whose reply is no longer awaited.
    pub(crate) fn add(
        &self,
        token: &Arc<str>,
        length: Duration,
        connection: ConnectionId,
        sent: Instant,
    ) {
        let mut late = lock(&self.0);
        late.retain(|it| it.token.strong_count() > 0);
        late.push(LateExtension {
            token: Arc::downgrade(token),
            length,
            connection,
            sent,
            executed_at: None,
        });
    }

    /// Takes the reply to a request of `sent`, which proves that earlier extensions on `connection`
    /// were executed. Returns whether another one may still shorten its lease of `length`.
    pub(crate) fn on_reply(
        &self,
        token: &Arc<str>,
        length: Duration,
        connection: ConnectionId,
        sent: Instant,
        now: Instant,
    ) -> bool {
        let mut late = lock(&self.0);
        let is_before = |it: &LateExtension| it.connection == connection && it.sent <= sent;
        for it in late.iter_mut().filter(|it| is_before(it)) {
            it.executed_at.get_or_insert(now);
        }
        // Keep executed entries for a while, because replies to older requests may still arrive.
        late.retain(|it| {
            it.executed_at.is_none_or(|executed_at| now < executed_at + LATE_REPLY_WINDOW)
        });
        late.iter().any(|it| {
            let may_follow =
                !is_before(it) && it.executed_at.is_none_or(|executed_at| sent < executed_at);
            may_follow && it.length < length && it.token.upgrade().as_ref() == Some(token)
        })
    }
}
