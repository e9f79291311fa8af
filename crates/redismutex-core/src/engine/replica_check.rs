//! The *check* of a write: WAIT, and the INFO that shows whether the server is still its primary.

use crate::Instant;
use crate::engine::reply::Reply;
use crate::engine::shared_reply::SharedReply;
use crate::protocol::Fault;
use crate::protocol::failover::WaitReply;
use crate::protocol::plain::RawCommand;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// A check that has not been sent.
#[derive(Clone, Copy, Debug)]
pub struct CheckRequest {
    /// How many replicas WAIT waits for.
    pub replicas: u32,
    /// The timeout of WAIT.
    pub timeout: Duration,
    /// A time before the check is written.
    pub sent: Instant,
}

impl CheckRequest {
    /// The commands to send.
    pub fn commands(&self) -> Vec<RawCommand> {
        WaitReply::ask(self.replicas, self.timeout)
    }

    /// The check that consists of `replies`, one for each of the [`commands`](Self::commands).
    pub fn awaiting(&self, replies: Vec<Reply>) -> Arc<ReplicaCheck> {
        let sent = self.sent;
        let replies = replies.into_iter().map(|reply| SharedReply::new(reply, sent)).collect();
        Arc::new(ReplicaCheck { sent, replies })
    }
}

/// One WAIT with its INFO, shared by the requests that it covers.
pub struct ReplicaCheck {
    pub(crate) sent: Instant,
    replies: Vec<Arc<SharedReply>>,
}

impl ReplicaCheck {
    /// Whether all replies have arrived, or the connection has failed.
    pub fn is_answered(&self) -> bool {
        self.replies.iter().all(|reply| reply.is_there())
    }

    /// Whether the check has a WAIT, and not only the INFO.
    pub(crate) fn has_wait(&self) -> bool {
        self.replies.len() > 1
    }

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

/// How a connection writes a request. With each variant, more requests are likely to share a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteMode {
    /// At once, and by itself.
    Alone,
    /// With the requests that other tasks make before the next flush.
    Collected,
    /// With all requests of a caller that has corked the connection.
    Corked,
}

/// A check that is to follow its request without waiting for the reply.
#[derive(Clone, Copy, Debug)]
pub struct EarlyCheck {
    /// The check.
    pub request: CheckRequest,
    /// The first of the modes in which the check is worth adding to a write.
    pub from_mode: WriteMode,
}

impl EarlyCheck {
    /// Whether to add the check to a write that has none.
    pub fn suits(&self, mode: WriteMode) -> bool {
        self.from_mode <= mode
    }
}

/// The outcome of [`Connection::call_with_check`](super::Connection::call_with_check).
pub struct CheckedCall {
    /// The reply of the script.
    pub reply: Reply,
    /// A check that the server gets after the script; `None` if the write has none.
    pub check: Option<Arc<ReplicaCheck>>,
}
