//! Where a server is, is only a cache: when a route fails, this search asks the cluster again.
//!
//! A mutex has one search, which its watchdog runs. So the number of callers does not matter, and a
//! caller that gives up does not end it. It takes a step every [`NEXT_NODE_DELAY`], and no step
//! waits for the one before:
//!
//! | the failed routes | [`Phase`] | the step asks |
//! |---|---|---|
//! | are new | `Answered` | one known node |
//! | were just confirmed by a node | `Answered` | that node, and now and then a second one |
//! | the same, but have outlasted a failover | `Answered` | now and then the seeds too |
//! | have had no answer | `HeadStart` | the next known nodes |
//! | have had none after the head start | `AskingSeeds` | the next known nodes and seeds |
//!
//! A seed's name or address may lead to another cluster by now, which a handshake would make ours.
//! So the known nodes have a head start, and an answer cancels the attempts at the seeds.

mod phase;

use super::failed_routes::{FailedRoute, Finding};
use super::owner_query::OwnerQuery;
use super::{Cluster, Route};
use crate::Instant;
use crate::engine::env::Env;
use crate::engine::shared_reply::SharedReply;
use crate::protocol::Fault;
use crate::time_limits::NEXT_NODE_DELAY;
pub(super) use phase::HEAD_START_STEPS_IF_SLOW;
use phase::{FIRST_QUERIES_PER_STEP, KnownNodes, Phase};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// A node that confirms the owner may be cut off from its successor.
const SECOND_OPINION_INTERVAL: Duration = Duration::from_secs(2);
/// For this long, known nodes that confirm a failed owner keep the client in their cluster. It is
/// twice the default of `cluster-node-timeout`.
const LONGEST_FAILOVER: Duration = Duration::from_secs(30);

/// Finds the new owners of a cluster's failed routes. Sends nothing while there is none.
pub(crate) struct OwnerSearch<E: Env> {
    cluster: Arc<Cluster<E>>,
    phase: Phase,
    /// The queries under way, by the node's address.
    queries: BTreeMap<String, OwnerQuery<E>>,
    /// The last query of each node that has ended.
    ended: BTreeMap<String, EndedQuery>,
    /// The seeds are asked when this has updated them. A second opinion can begin it in any phase.
    seed_lookup: Option<Arc<SharedReply>>,
    last_step: Instant,
    second_opinion_at: Instant,
}

struct EndedQuery {
    at: Instant,
    /// Why the node has accepted no connection.
    fault: Option<Fault>,
}

impl<E: Env> OwnerSearch<E> {
    /// `None` outside a cluster, where each new connection finds the server again.
    pub(crate) fn of(route: &Route<E>) -> Option<Self> {
        Some(Self {
            cluster: route.cluster()?.clone(),
            phase: Phase::Answered,
            queries: BTreeMap::new(),
            ended: BTreeMap::new(),
            seed_lookup: None,
            last_step: Instant(0),
            second_opinion_at: Instant(0),
        })
    }

    /// Returns when to poll again without a wake-up.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Instant {
        let now = self.cluster.env.now();
        let mut has_news = self.poll_queries(now, cx);
        if !self.cluster.failed.is_empty() && self.last_step + NEXT_NODE_DELAY <= now {
            self.step(now);
            // The new queries send nothing until they are polled.
            self.poll_queries(now, cx);
            has_news = true;
        }
        if has_news {
            self.conclude(now);
            self.cluster.failed.wake_requests();
        }
        let next_step = match self.cluster.failed.is_empty() {
            true => Instant::NEVER,
            false => self.last_step + NEXT_NODE_DELAY,
        };
        self.queries.values().map(|query| query.next_poll(now)).fold(next_step, Ord::min)
    }

    /// Returns whether a query or the lookup has ended.
    fn poll_queries(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let mut has_news = false;
        if let Some(lookup) = &self.seed_lookup
            && lookup.poll(cx).is_ready()
        {
            self.seed_lookup = None;
            self.cluster.update_seeds();
            self.ask_next(self.cluster.seeds(), FIRST_QUERIES_PER_STEP);
            has_news = true;
        }
        self.queries.retain(|address, query| {
            let Poll::Ready(outcome) = query.poll(&self.cluster, cx) else { return true };
            self.cluster.reconnect_unless_owner(&query.node);
            self.ended.insert(address.clone(), EndedQuery { at: now, fault: outcome.err() });
            has_news = true;
            false
        });
        has_news
    }

    /// Begins the queries that the table in the head of this file lists.
    fn step(&mut self, now: Instant) {
        self.cluster.failed.remove_idle(now);
        self.confirm_owners_that_serve(now);
        let routes = self.open_routes();
        let informants: Vec<_> = routes.iter().filter_map(|it| self.informant(it)).collect();
        self.last_step = now;
        // A node that has just answered is likely to answer again, and will hear of a failover.
        for address in &informants {
            self.ask_next(Vec::from_iter(self.cluster.env_of(address)), 1);
        }
        if informants.len() == routes.len() {
            // Each owner is confirmed, so the cluster is in reach and has yet to fail over.
            self.ask_for_second_opinion(now);
        } else {
            // Other nodes are asked anyway, so a second opinion can wait.
            self.second_opinion_at = now + SECOND_OPINION_INTERVAL;
            self.widen();
        }
    }

    /// Asks more nodes, because a route has no answer.
    fn widen(&mut self) {
        // Read this first: a new query has yet to try its node, and so would count as slow.
        let may_be_slow = self.queries.values().any(OwnerQuery::may_be_slow);
        self.ask_next(self.cluster.known_nodes(), self.phase.most_first_queries());
        let known_nodes = if self.queries.is_empty() {
            KnownNodes::NoneToAsk
        } else if may_be_slow {
            KnownNodes::MayBeSlow
        } else {
            KnownNodes::Unresponsive
        };
        self.phase = self.phase.after_unanswered_step(known_nodes);
        if self.phase == Phase::AskingSeeds {
            self.ask_seeds();
        }
    }

    /// A slot stays at a node that answers on any connection, whatever the other nodes do.
    fn confirm_owners_that_serve(&self, now: Instant) {
        for FailedRoute { owner, keys, last_report, .. } in self.cluster.failed.all() {
            if self.cluster.node(keys.slot()).has_served_since(last_report) {
                let finding = Finding::Confirmed { by: owner.clone(), at: now };
                self.cluster.failed.set_finding(&owner, finding);
            }
        }
    }

    /// The node that has just confirmed the owner.
    fn informant(&self, route: &FailedRoute) -> Option<String> {
        let Finding::Confirmed { by, at } = &route.finding else { return None };
        (self.last_step < *at + self.cluster.env.limits().next_node()).then(|| by.clone())
    }

    /// Gives the known nodes their head start again, now that each route has an answer.
    fn on_all_answered(&mut self) {
        if self.phase == Phase::AskingSeeds {
            // Our cluster is in reach, so no handshake with a seed may make another one ours.
            self.cancel_seed_queries();
        }
        self.phase = Phase::Answered;
    }

    fn cancel_seed_queries(&mut self) {
        let known: BTreeSet<_> = self.cluster.known_nodes().iter().map(E::address).collect();
        self.seed_lookup = None;
        for (address, query) in std::mem::take(&mut self.queries) {
            if known.contains(&address) {
                self.queries.insert(address, query);
            } else {
                query.cancel();
            }
        }
    }

    fn ask_seeds(&mut self) {
        let is_lookup_late = self.seed_lookup.is_some();
        self.seed_lookup = self.cluster.look_up_seeds();
        // A lookup may hang, so it holds up the seeds that we already have for only one step.
        if self.seed_lookup.is_none() || is_lookup_late {
            self.ask_next(self.cluster.seeds(), FIRST_QUERIES_PER_STEP);
        }
    }

    fn ask_for_second_opinion(&mut self, now: Instant) {
        if now < self.second_opinion_at {
            return;
        }
        self.second_opinion_at = now + SECOND_OPINION_INTERVAL;
        self.ask_next(self.cluster.known_nodes(), 1);
        let routes = self.cluster.failed.all();
        if routes.iter().any(|route| self.failing_since(route) + LONGEST_FAILOVER <= now) {
            // No failover has come, so the known nodes may be the remains of a replaced cluster.
            self.ask_seeds();
        }
    }

    /// A route is forgotten between rare calls, but its owner's outage is not.
    fn failing_since(&self, route: &FailedRoute) -> Instant {
        let down_since = self.cluster.node(route.keys.slot()).down_since();
        down_since.map_or(route.since, |since| since.min(route.since))
    }

    /// Asks up to `most` of the `nodes` that were never asked, or else the one that has waited
    /// longest.
    fn ask_next(&mut self, nodes: Vec<E>, most: usize) {
        let routes = self.cluster.failed.all();
        let mut nodes: Vec<_> = nodes.into_iter().map(|env| (env.address(), env)).collect();
        nodes.retain(|(address, _)| !self.queries.contains_key(address));
        // An owner is asked only about the others: its own requests try to reach it.
        nodes.retain(|(address, _)| routes.iter().any(|route| route.owner != *address));
        let last_asked = |address: &String| self.ended.get(address).map(|query| query.at);
        nodes.sort_by_key(|(address, _)| last_asked(address));
        let never_asked = nodes.iter().filter(|(address, _)| last_asked(address).is_none()).count();
        nodes.truncate(never_asked.clamp(1, most));
        for (address, env) in nodes {
            self.queries.insert(address, OwnerQuery::new(self.cluster.node_at(env)));
        }
    }

    /// Removes the routes whose slot has a new owner, and returns the others.
    fn open_routes(&self) -> Vec<FailedRoute> {
        let routes = self.cluster.failed.all().into_iter();
        let (open, mended): (Vec<_>, _) = routes.partition(|it| self.cluster.has_same_owner(it));
        mended.iter().for_each(|route| self.cluster.failed.remove(&route.owner));
        open
    }

    /// Records the routes for which no node answers, and cleans up after the last route.
    fn conclude(&mut self, now: Instant) {
        let routes = self.open_routes();
        if routes.iter().all(|route| self.informant(route).is_some()) {
            self.on_all_answered();
        }
        if routes.is_empty() && self.queries.is_empty() {
            // The search is over, and the next one may ask every node afresh.
            self.ended.clear();
            self.seed_lookup = None;
            return self.cluster.drop_unused_nodes();
        }
        let refusal = self
            .ended
            .values()
            .find_map(|query| query.fault.clone().filter(Fault::is_wrong_setting));
        let nodes = self.cluster.known_nodes().into_iter().chain(self.cluster.seeds());
        let addresses: Vec<_> = nodes.map(|env| env.address()).collect();
        for route in routes.iter().filter(|route| self.has_no_answer(route, &addresses, now)) {
            let finding = Finding::NoAnswer { refusal: refusal.clone() };
            self.cluster.failed.set_finding(&route.owner, finding);
        }
    }

    /// Whether all `addresses` have failed to name the owner, or have had their time.
    fn has_no_answer(&self, route: &FailedRoute, addresses: &[String], now: Instant) -> bool {
        let limits = self.cluster.env.limits().for_connecting();
        let has_failed = |query: &EndedQuery| match &query.fault {
            // The veto of another seed may end, so a stranger is asked again.
            Some(fault) if fault.is_from_stranger() => {
                route.since + limits.for_leases().one_address() <= now
            }
            // A query that ended before the route failed says nothing about it.
            _ => route.since <= query.at,
        };
        match route.finding {
            // Only an answer changes this finding.
            Finding::NoAnswer { .. } => true,
            // Each step asks the informant again, so an old confirmation means that it is silent.
            Finding::Confirmed { at, .. } => at + limits.for_leases().late_reply() <= now,
            // Silent nodes must not keep the requests waiting.
            Finding::Searching if route.since + limits.slow_call() <= now => true,
            // The seeds have yet to be asked.
            Finding::Searching if self.phase != Phase::AskingSeeds => false,
            // The lookup may bring other seeds.
            Finding::Searching if self.seed_lookup.is_some() => false,
            // Once all have failed, there is nothing left to wait for.
            Finding::Searching => addresses
                .iter()
                .filter(|it| **it != route.owner)
                .all(|address| self.ended.get(address).is_some_and(has_failed)),
        }
    }
}

#[cfg(test)]
mod tests;
