//! Extensions on which a vote was decided without this server: executed late, they still cut the
//! lease here.

use crate::engine::sync::lock;
use crate::machine::LATE_REPLY_WINDOW;
use crate::{ConnectionId, Instant};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// Those that one server may still execute.
#[derive(Default)]
pub(crate) struct LateExtensions(Mutex<Vec<LateExtension>>);

struct LateExtension {
    /// The owner token, for as long as anybody has it.
    token: Weak<str>,
    length: Duration,
    connection: ConnectionId,
    sent: Instant,
    /// When it was known to have been executed.
    over: Option<Instant>,
}

impl LateExtensions {
    /// This extension was written, and nobody waited for the reply.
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

    /// A request that was sent at `sent` was answered: with it, the connection has executed what it
    /// was given before. Returns whether an extension on another connection may have shortened a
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
        // Replies to what was sent before may still come.
        late.retain(|it| it.over.is_none_or(|over| now < over + LATE_REPLY_WINDOW));
        late.iter().any(|it| {
            let may_follow = !is_before(it) && it.over.is_none_or(|over| sent < over);
            may_follow && it.length < length && it.token.upgrade().as_ref() == Some(token)
        })
    }
}
