//! A failed route is a cluster node that owns a slot, and that a request has failed to reach.
//!
//! Requests report it here. The watchdog's [`OwnerSearch`](super::OwnerSearch) then asks other
//! nodes for a successor, which is a new owner of the slot, and records a [`Finding`].

use super::Cluster;
use crate::Instant;
use crate::engine::env::Env;
use crate::engine::transport::node::Node;
use crate::protocol::{Fault, LockKeys};
use crate::sync::{Mutex, Wakers, lock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Wake as _, Waker};
use std::time::Duration;

/// A route is forgotten when no request has reported it for this long. Each step of the search
/// wakes the waiting requests, which then report it again.
const IDLE_TIME: Duration = Duration::from_secs(1);

/// The failed routes of one cluster, by the owner's address.
#[derive(Default)]
pub(super) struct FailedRoutes {
    routes: Mutex<BTreeMap<String, FailedRoute>>,
    /// The requests that wait for a new owner.
    waiting: Arc<Wakers>,
}

#[derive(Clone)]
pub(super) struct FailedRoute {
    /// The address of the owner.
    pub(super) owner: String,
    /// The lock of the last request that has reported it.
    pub(super) keys: Arc<LockKeys>,
    pub(super) since: Instant,
    pub(super) last_report: Instant,
    pub(super) finding: Finding,
}

/// Why a failed route has no successor.
#[derive(Clone)]
pub(super) enum Finding {
    /// The search has no result yet.
    Searching,
    /// The owner is unchanged: another node has named it, or it has itself served a request since.
    Confirmed { by: String, at: Instant },
    /// No node has named an owner. One may have refused the client's login or settings.
    NoAnswer { refusal: Option<Fault> },
}

impl<E: Env> Cluster<E> {
    /// Starts a search if `fault` suggests that `node` was replaced. Returns the fault to report.
    pub(super) fn request_failed(
        &self,
        keys: &Arc<LockKeys>,
        node: &Node<E>,
        fault: Fault,
    ) -> Fault {
        let fault = fault.in_cluster();
        if !fault.may_be_from_former_server() || self.successor(keys, node).is_some() {
            return fault;
        }
        let is_outage = fault.is_silence() && !fault.may_have_run();
        match self.report_failure(keys, node) {
            // The node that refuses the login may be the new owner, so this is no outage.
            Finding::NoAnswer { refusal: Some(refusal) } if is_outage => refusal,
            _ => fault,
        }
    }

    /// Waits until the search has found whether the lock's slot has another owner than `node`.
    pub(crate) fn poll_successor(
        &self,
        keys: &Arc<LockKeys>,
        node: &Node<E>,
        cx: &Context<'_>,
    ) -> Poll<Option<Arc<Node<E>>>> {
        self.failed.wake_later(cx.waker());
        let successor = self.successor(keys, node);
        if successor.is_none() && matches!(self.report_failure(keys, node), Finding::Searching) {
            return Poll::Pending;
        }
        Poll::Ready(successor)
    }

    /// Whether `node`, whose reply is late, has a successor. If not, starts a search for one.
    pub(crate) fn is_silent_node_replaced(&self, keys: &Arc<LockKeys>, node: &Node<E>) -> bool {
        let is_replaced = self.successor(keys, node).is_some();
        if !is_replaced {
            self.report_failure(keys, node);
        }
        is_replaced
    }

    /// Reports the failures that the raw commands of a tool, which have no lock, cannot report.
    pub(super) fn search_for_owners_that_are_down(&self) {
        let first_slots = lock(&self.state).slots.first_slots();
        for slot in first_slots {
            let owner = self.node(slot);
            if owner.down_since().is_some() {
                self.report_failure(&Arc::new(LockKeys::unused_in(slot)), &owner);
            }
        }
    }

    /// Makes the watchdog search for a successor of `owner`, and returns what it has found so far.
    pub(super) fn report_failure(&self, keys: &Arc<LockKeys>, owner: &Node<E>) -> Finding {
        if let Some(finding) = self.failed.record(owner.env().address(), keys, self.env.now()) {
            return finding;
        }
        // The owner may return with other slots.
        lock(&self.state).slots.is_current = false;
        self.inbox.background.check_now();
        Finding::Searching
    }

    /// The server of a lock, if that is no longer `node`.
    pub(super) fn successor(&self, keys: &LockKeys, node: &Node<E>) -> Option<Arc<Node<E>>> {
        Some(self.node(keys.slot())).filter(|owner| !std::ptr::eq(&**owner, node))
    }

    /// Whether the slot of `route` has the same owner as when it failed.
    pub(super) fn has_same_owner(&self, route: &FailedRoute) -> bool {
        self.node(route.keys.slot()).env().address() == route.owner
    }
}

impl FailedRoutes {
    /// Returns what is known of the route to `owner`, or `None` if its failure is new.
    fn record(&self, owner: String, keys: &Arc<LockKeys>, now: Instant) -> Option<Finding> {
        let keys = keys.clone();
        let mut routes = lock(&self.routes);
        if let Some(route) = routes.get_mut(&owner) {
            route.keys = keys;
            route.last_report = now;
            return Some(route.finding.clone());
        }
        let finding = Finding::Searching;
        let route = FailedRoute { owner, keys, since: now, last_report: now, finding };
        routes.insert(route.owner.clone(), route);
        None
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.routes).is_empty()
    }

    pub(super) fn all(&self) -> Vec<FailedRoute> {
        lock(&self.routes).values().cloned().collect()
    }

    pub(super) fn set_finding(&self, owner: &str, finding: Finding) {
        if let Some(route) = lock(&self.routes).get_mut(owner) {
            route.finding = finding;
        }
    }

    pub(super) fn remove(&self, owner: &str) {
        lock(&self.routes).remove(owner);
    }

    /// Keeps the routes that are still being searched, or callers with a short timeout would never
    /// learn of the new owner.
    pub(super) fn remove_idle(&self, now: Instant) {
        lock(&self.routes).retain(|_, route| {
            matches!(route.finding, Finding::Searching) || now < route.last_report + IDLE_TIME
        });
    }

    pub(super) fn wake_later(&self, waker: &Waker) {
        self.waiting.add(waker);
    }

    /// Each request then follows its new owner, gives up, or reports its route again.
    pub(super) fn wake_requests(&self) {
        self.waiting.clone().wake();
    }
}
