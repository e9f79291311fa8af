//! The owners of slots that requests have failed to reach, and what other nodes say of them.
//!
//! Requests write here, and the watchdog's [`OwnerSearch`](super::OwnerSearch) answers.

use crate::Instant;
use crate::protocol::{Fault, LockKeys};
use crate::sync::{Mutex, Wakers, lock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Wake as _, Waker};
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

/// Why a slot has no other owner.
#[derive(Clone, Default)]
pub(super) enum Finding {
    #[default]
    Searching,
    /// Another node has named the same owner, or that has served another request.
    Confirmed { by: String, at: Instant },
    /// No node has named an owner. One may have refused the client's login or settings.
    NoAnswer { refusal: Option<Fault> },
}

impl FailedRoutes {
    /// Returns what is known of the route to `owner`, or `None` if its failure is new.
    pub(super) fn report(
        &self,
        owner: String,
        keys: &Arc<LockKeys>,
        now: Instant,
    ) -> Option<Finding> {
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

    /// A search without a finding outlives its callers, or those with a short timeout would never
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
