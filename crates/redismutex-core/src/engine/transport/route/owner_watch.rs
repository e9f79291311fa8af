//! How one request waits for the owner of its slot, while the search looks for a successor.
//!
//! The request never goes to another node on a guess. It keeps trying the owner until the slot map
//! names another, so a slot stays at a node that answers on any connection.

use super::Cluster;
use super::failed_routes::Finding;
use crate::engine::env::Env;
use crate::engine::transport::node::{Connecting, Node};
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
    attempt: Attempt,
}

/// The attempt to connect that is under way, with the fault of the one before.
enum Attempt {
    First,
    Repeated(Fault),
    /// It has begun after the search had a finding, so its fault ends the wait.
    Last(Fault),
}

/// Whether a request keeps trying an owner that has failed and has no successor.
enum Retry {
    Never,
    WhileSearching,
    OnceMore,
}

impl Retry {
    fn after(fault: &Fault, finding: &Finding) -> Self {
        match finding {
            // Waiting does not mend a wrong login or setting.
            _ if !fault.may_pass() => Self::Never,
            // The search may still name a successor.
            Finding::Searching => Self::WhileSearching,
            // The search may have shown that the node belongs to the cluster after all.
            _ if fault.is_from_stranger() => Self::OnceMore,
            // There is no other node to go to, so the owner's fault is the answer.
            Finding::Confirmed { .. } | Finding::NoAnswer { .. } => Self::Never,
        }
    }
}

impl<E: Env> Default for OwnerWatch<E> {
    fn default() -> Self {
        Self { silence: None, attempt: Attempt::First }
    }
}

impl<E: Env> OwnerWatch<E> {
    /// Why the previous attempt has failed.
    pub(crate) fn fault(&self) -> Option<Fault> {
        match &self.attempt {
            Attempt::First => None,
            Attempt::Repeated(fault) | Attempt::Last(fault) => Some(fault.clone()),
        }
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
            let polled = Pin::new(&mut *connecting).poll(cx);
            let is_under_way = polled.is_pending();
            match (polled, &self.attempt) {
                (Poll::Ready(Ok(connection)), _) => {
                    return Poll::Ready(Ok(Reached::Owner(connection)));
                }
                (Poll::Ready(Err(fault)), Attempt::Last(_)) => return Poll::Ready(Err(fault)),
                (Poll::Ready(Err(fault)), _) => self.attempt = Attempt::Repeated(fault),
                // An ordinary attempt to connect must not start a search.
                (Poll::Pending, Attempt::First) => ready!(self.poll_silence(connecting, cx)),
                // The route has failed before, and is forgotten unless it is reported again.
                (Poll::Pending, Attempt::Repeated(_) | Attempt::Last(_)) => {}
            }

            // Register before reading, so that no news of the search is missed.
            cluster.failed.wake_later(cx.waker());
            if let Some(successor) = cluster.successor(keys, connecting.node()) {
                return Poll::Ready(Ok(Reached::Successor(successor)));
            }
            let finding = cluster.report_failure(keys, connecting.node());

            let Some(fault) = self.fault() else {
                // The owner is only silent, and may still answer whatever the search has found.
                debug_assert!(is_under_way, "an attempt that has ended leaves its fault");
                return Poll::Pending;
            };
            match Retry::after(&fault, &finding) {
                Retry::Never => return Poll::Ready(Err(fault)),
                // This attempt may be older than the finding, so it does not become the last.
                _ if is_under_way => return Poll::Pending,
                Retry::WhileSearching => {}
                Retry::OnceMore => self.attempt = Attempt::Last(fault),
            }
            *connecting = connecting.again();
        }
    }

    /// Ready once the attempt has been silent for so long that other nodes should be asked.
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
