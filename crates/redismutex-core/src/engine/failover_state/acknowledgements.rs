//! Sends WAIT. One WAIT serves all requests that were written to the connection before it.

use crate::engine::connection::{Connection, Lane};
use crate::engine::reconnect_schedule::ReconnectSchedule;
use crate::engine::shared_reply::SharedReply;
use crate::protocol::Fault;
use crate::protocol::failover::WaitReply;
use crate::sync::{Mutex, lock, rank};
use crate::{ConnectionId, Instant};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// The WAIT commands that were sent to one server.
#[derive(Default)]
pub(crate) struct WaitCommands {
    asked: AtomicU64,
    last: Mutex<[Option<Arc<ReplicaCheck>>; 2], { rank::SHARED_REQUEST }>,
    /// While WAIT finds too few replicas: when to reconnect.
    reconnect: ReconnectSchedule,
}

/// One WAIT with its INFO, shared by the requests that it covers.
pub(crate) struct ReplicaCheck {
    number: u64,
    connection: ConnectionId,
    pub(crate) sent: Instant,
    replies: Vec<Arc<SharedReply>>,
}

impl WaitCommands {
    /// The sequence number of the next WAIT, which will cover every request written so far.
    pub(crate) fn next(&self) -> u64 {
        self.asked.load(Ordering::SeqCst)
    }

    /// Sends WAIT and INFO, or reuses the lane's last pair if it was sent on `connection` with a
    /// sequence number of at least `next`.
    pub(crate) fn ask(
        &self,
        lane: Lane,
        connection: &impl Connection,
        next: u64,
        replicas: u32,
        timeout: Duration,
        now: Instant,
    ) -> Arc<ReplicaCheck> {
        let mut lanes = lock(&self.last);
        let last = &mut lanes[lane as usize];
        let covers =
            |it: &&Arc<ReplicaCheck>| it.connection == connection.id() && it.number >= next;
        if let Some(check) = last.as_ref().filter(covers) {
            return check.clone();
        }
        // Increment before sending, so that a request written after this WAIT gets a higher number.
        let number = self.asked.fetch_add(1, Ordering::SeqCst);
        debug_assert!(number >= next, "a WAIT covers only the requests before it");
        let replies = connection.queue(&WaitReply::ask(replicas, timeout)).into_iter();
        let replies = replies.map(|reply| SharedReply::new(reply, now)).collect();
        let check = ReplicaCheck { number, connection: connection.id(), sent: now, replies };
        let check = Arc::new(check);
        let former = last.replace(check.clone());
        // The former replies may still have wakers.
        drop(lanes);
        drop(former);
        connection.send_queued();
        check
    }

    /// Records whether WAIT found enough replicas. Returns whether it is time to reconnect.
    pub(crate) fn should_reconnect(&self, has_enough: bool, now: Instant) -> bool {
        if has_enough {
            self.reconnect.cancel();
        }
        !has_enough && self.reconnect.is_due(now)
    }
}

impl ReplicaCheck {
    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<Result<WaitReply, Fault>> {
        Poll::Ready(match &*self.replies {
            [wait, info] => {
                WaitReply::parse(ready!(wait.poll(cx)).0.clone(), ready!(info.poll(cx)).0.clone())
            }
            [info] => WaitReply::parse_info(ready!(info.poll(cx)).0.clone()),
            _ => Err(Fault::not_sent("the replicas were not asked")),
        })
    }
}
