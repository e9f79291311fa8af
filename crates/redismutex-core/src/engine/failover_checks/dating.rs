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
    /// For how long all Sentinels have named this primary.
    named_for: Duration,
    /// How many replicas have to be connected.
    needed: u32,
    /// The replication id that enough replicas follow, if WAIT has just shown that.
    pub(super) confirmed: Option<String>,
}

impl Dating {
    /// Sends the commands if the next `check_era.lua` may begin a pause for an old promotion, or
    /// move one that began early, for a client that needs fewer replicas.
    pub(super) fn begin(
        attempt: &impl RequestAttempt,
        connection: &impl Connection,
        confirmed: Option<&str>,
    ) -> Option<Self> {
        let eras = attempt.eras()?;
        let begins_pause = match eras.protection.replicas {
            // Without `acknowledged_by`, the first check on a connection begins it.
            0 => !eras.cache.has_asked_on(attempt.lane(), connection.id()),
            // With it, the pause begins only once enough replicas follow.
            _ => confirmed.is_some(),
        };
        if !begins_pause {
            return None;
        }
        let report = eras.cache.server_report(attempt.lane(), connection.id());
        let named_for = if report.is_some_and(|it| it.is_early()) {
            // Only the ages of the replicas can move such a pause.
            Duration::ZERO
        } else if let Some(Promotion::Before(_)) = connection.facts().promotion {
            // The handshake has found out that the user may run CLIENT LIST.
            promotion::named_for(&connection.sentinel_readings()?)?
        } else {
            return None;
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
        let (clients, _read) = &*ready!(clients.poll(cx));
        let (info, _read) = &*ready!(info.poll(cx));
        Poll::Ready(SoleGranter::parse(clients.clone(), info.clone(), self.named_for, self.needed))
    }
}
