//! Dates the promotion of a Sentinel service's primary, before `check_era.lua` begins its pause.

use crate::engine::connection::Connection;
use crate::engine::failover_checks::attempt::RequestAttempt;
use crate::engine::server_facts::Promotion;
use crate::engine::shared_reply::SharedReply;
use crate::protocol::failover::promotion::{self, SoleGranter};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// The commands of [`SoleGranter::ask`] in flight.
pub(crate) struct Dating {
    replies: Vec<Arc<SharedReply>>,
    named_for: Duration,
    needed: u32,
    /// The replication id that enough replicas follow, if WAIT has just shown that.
    pub(super) confirmed: Option<String>,
}

impl Dating {
    /// Sends the commands if the next `check_era.lua` may begin a pause for an old promotion, or
    /// move one that began early.
    pub(super) fn begin(
        attempt: &impl RequestAttempt,
        connection: &impl Connection,
        confirmed: Option<&str>,
    ) -> Option<Self> {
        let eras = attempt.eras()?;
        let begins_pause = match eras.protection.replicas {
            0 => !eras.cache.has_asked_on(attempt.lane(), connection.id()),
            _ => confirmed.is_some(),
        };
        let is_early = eras
            .cache
            .server_report(attempt.lane(), connection.id())
            .is_some_and(|it| it.is_early());
        let named_for = match connection.facts().promotion {
            _ if !begins_pause => return None,
            _ if is_early => Duration::ZERO,
            // The handshake has found out that the user may run CLIENT LIST.
            Some(Promotion::Before(_)) => promotion::named_for(&connection.sentinel_readings()?)?,
            _ => return None,
        };
        let replies = connection.send(&SoleGranter::ask()).into_iter();
        let replies = replies.map(|reply| SharedReply::new(reply, attempt.now())).collect();
        Some(Self {
            replies,
            named_for,
            needed: eras.protection.replicas,
            confirmed: confirmed.map(Into::into),
        })
    }

    pub(super) fn poll(&self, cx: &Context<'_>) -> Poll<Option<SoleGranter>> {
        let [clients, info] = &*self.replies else { return Poll::Ready(None) };
        let clients = ready!(clients.poll(cx)).0.clone();
        let info = ready!(info.poll(cx)).0.clone();
        Poll::Ready(SoleGranter::parse(clients, info, self.named_for, self.needed))
    }
}
