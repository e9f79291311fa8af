//! How one request waits for the owner of its slot, while the search looks for a successor.
//!
//! The request never goes to another node on a guess. It keeps trying the owner until the slot map
//! names another, so a slot stays at a node that answers on any connection.

use super::Cluster;
use super::failed_routes::Finding;
use crate::engine::transport::node::Connecting;
use crate::engine::{Env, Node};
use crate::protocol::{Fault, LockKeys};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// How a wait for a connection has ended, other than with a fault.
pub(crate) enum Reached<E: Env> {
    Owner(Arc<E::Connection>),
    /// The slot belongs to this node now.
    Successor(Arc<Node<E>>),
}

/// The state of a request whose owner has no open connection.
pub(crate) struct OwnerWatch<E: Env> {
    /// Ends when the attempt to connect has been silent for too long.
    silence: Option<E::Sleep>,
    /// Why the last attempt has failed.
    fault: Option<Fault>,
    /// Whether this attempt has begun after the search had a finding.
    is_last_attempt: bool,
}

impl<E: Env> Default for OwnerWatch<E> {
    fn default() -> Self {
        Self { silence: None, fault: None, is_last_attempt: false }
    }
}

impl<E: Env> OwnerWatch<E> {
    /// Why the last attempt has failed.
    pub(crate) fn fault(&self) -> Option<Fault> {
        self.fault.clone()
    }

    /// Polls `connecting`, and begins it again after a failure while the search has no finding.
    pub(super) fn poll(
        &mut self,
        cluster: &Cluster<E>,
        keys: &Arc<LockKeys>,
        connecting: &mut Connecting<E>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Reached<E>, Fault>> {
        loop {
            let has_just_failed = match Pin::new(&mut *connecting).poll(cx) {
                Poll::Ready(Ok(connection)) => return Poll::Ready(Ok(Reached::Owner(connection))),
                Poll::Ready(Err(fault)) if self.is_last_attempt => return Poll::Ready(Err(fault)),
                Poll::Ready(Err(fault)) => {
                    self.fault = Some(fault);
                    true
                }
                Poll::Pending if self.fault.is_some() => false,
                Poll::Pending => {
                    ready!(self.poll_silence(connecting, cx));
                    false
                }
            };
            cluster.failed.wake_later(cx.waker());
            if let Some(successor) = cluster.successor(keys, connecting.node()) {
                return Poll::Ready(Ok(Reached::Successor(successor)));
            }
            let finding = cluster.route_failed(keys, connecting.node());
            match (&self.fault, finding) {
                (Some(fault), _) if !fault.may_pass() => return Poll::Ready(Err(fault.clone())),
                (None, _) | (_, Finding::Searching) => {}
                // The search may have shown that the node belongs to the cluster after all.
                (Some(fault), _) if fault.is_from_stranger() => {
                    self.is_last_attempt |= has_just_failed;
                }
                (Some(fault), _) => return Poll::Ready(Err(fault.clone())),
            }
            if !has_just_failed {
                return Poll::Pending;
            }
            *connecting = connecting.again();
        }
    }

    fn poll_silence(&mut self, connecting: &Connecting<E>, cx: &mut Context<'_>) -> Poll<()> {
        let env = connecting.node().env();
        loop {
            let now = env.now();
            let overdue_at = connecting.silent_since().unwrap_or(now) + env.limits().next_node();
            if overdue_at <= now {
                return Poll::Ready(());
            }
            let silence = self.silence.get_or_insert_with(|| env.sleep_until(overdue_at));
            ready!(Pin::new(silence).poll(cx));
            self.silence = None;
        }
    }
}
