//! Extensions that a quorum decided without this server. Executed late, they can still shorten the
//! lease on this server.

use crate::engine::sync::lock;
use crate::machine::LATE_REPLY_WINDOW;
use crate::{ConnectionId, Instant};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// The extensions that one server may still execute.
#[derive(Default)]
pub(crate) struct LateExtensions(Mutex<Vec<LateExtension>>);

struct LateExtension {
    /// The owner token. The entry is dropped after the last user of the token.
    token: Weak<str>,
    length: Duration,
    connection: ConnectionId,
    sent: Instant,
    /// When the extension was known to have been executed.
    over: Option<Instant>,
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
            over: None,
        });
    }

    /// Records the reply to a request from `sent`, which proves that `connection` has executed all
    /// earlier requests. Returns whether an extension on another connection may have shortened a
    /// lease of `length` since, or still may.
    pub(crate) fn may_cut(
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
            it.over.get_or_insert(now);
        }
        // Replies to earlier requests may still arrive.
        late.retain(|it| it.over.is_none_or(|over| now < over + LATE_REPLY_WINDOW));
        late.iter().any(|it| {
            let may_follow = !is_before(it) && it.over.is_none_or(|over| sent < over);
            may_follow && it.length < length && it.token.upgrade().as_ref() == Some(token)
        })
    }
}
