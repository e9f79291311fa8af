//! Where a server is, is only a cache: when a route fails, this search asks the cluster again.
//!
//! A mutex has one search, which its watchdog runs. So the number of callers does not matter, and a
//! caller that gives up does not end it. It takes a step every [`TimeLimits::next_node`], and no
//! step waits for the one before:
//!
//! | the failed route | the step asks |
//! |---|---|
//! | is new | one known node |
//! | was confirmed by a node since the last step | that node, and now and then a second one |
//! | the same, but has failed for longer than a failover takes | now and then the seeds too |
//! | has had no answer | the next known nodes and the next seeds, side by side |
//!
//! A known node comes first, because a seed's name or address may lead to another cluster by now.
//!
//! [`TimeLimits::next_node`]: crate::TimeLimits::next_node

use super::failed_routes::{FailedRoute, Finding};
use super::owner_query::OwnerQuery;
use super::{Cluster, Route};
use crate::Instant;
use crate::engine::Env;
use crate::engine::shared_reply::SharedReply;
use crate::protocol::Fault;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// How many nodes, and how many seeds, one step asks for the first time. It asks only one again.
const FIRST_QUERIES_PER_STEP: usize = 4;
/// A node that confirms the owner may be cut off from its successor.
const SECOND_OPINION_INTERVAL: Duration = Duration::from_secs(2);
/// For this long, known nodes that confirm a failed owner keep the client in their cluster. It is
/// twice the default of `cluster-node-timeout`.
const LONGEST_FAILOVER: Duration = Duration::from_secs(30);

/// Finds the new owners of a cluster's failed routes. Sends nothing while there is none.
pub(crate) struct OwnerSearch<E: Env> {
    cluster: Arc<Cluster<E>>,
    /// The queries under way, by the node's address.
    queries: BTreeMap<String, OwnerQuery<E>>,
    /// The last query of each node that has ended.
    ended: BTreeMap<String, EndedQuery>,
    /// The seeds are asked when this has updated them.
    seed_lookup: Option<Arc<SharedReply>>,
    last_step: Instant,
    next_step: Instant,
    /// Whether the last step has only asked one known node.
    is_head_start: bool,
    second_opinion_at: Instant,
}

struct EndedQuery {
    at: Instant,
    /// Set if the node has refused the client's login or settings.
    refusal: Option<Fault>,
}

impl<E: Env> OwnerSearch<E> {
    /// `None` outside a cluster, where each new connection finds the server again.
    pub(crate) fn of(route: &Route<E>) -> Option<Self> {
        let Route::Cluster(cluster) = route else { return None };
        Some(Self {
            cluster: cluster.clone(),
            queries: BTreeMap::new(),
            ended: BTreeMap::new(),
            seed_lookup: None,
            last_step: Instant(0),
            next_step: Instant(0),
            is_head_start: false,
            second_opinion_at: Instant(0),
        })
    }

    /// Returns when to poll again without a wake-up.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Instant {
        let now = self.cluster.env.now();
        let mut has_news = self.poll_queries(now, cx);
        if !self.cluster.failed.is_empty() && self.is_step_due(now) {
            self.step(now);
            self.poll_queries(now, cx);
            has_news = true;
        }
        if has_news {
            self.conclude(now);
            self.cluster.failed.wake_requests();
        }
        let next_step = match self.cluster.failed.is_empty() {
            true => Instant::NEVER,
            false => self.next_step,
        };
        self.queries.values().map(|query| query.next_poll(now)).fold(next_step, Ord::min)
    }

    /// Returns whether a query or the lookup has ended.
    fn poll_queries(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let mut has_news = false;
        if self.seed_lookup.take_if(|lookup| lookup.poll(cx).is_ready()).is_some() {
            self.cluster.update_seeds();
            self.ask_next(self.cluster.seeds(), FIRST_QUERIES_PER_STEP);
            has_news = true;
        }
        self.queries.retain(|address, query| {
            let Poll::Ready(outcome) = query.poll(&self.cluster, cx) else { return true };
            self.cluster.doubt_informant(&query.node);
            let refusal = outcome.err().filter(Fault::is_wrong_setting);
            self.ended.insert(address.clone(), EndedQuery { at: now, refusal });
            has_news = true;
            false
        });
        has_news
    }

    fn is_step_due(&self, now: Instant) -> bool {
        let is_unanswered = |route: &FailedRoute| {
            route.since <= self.last_step && matches!(route.finding, Finding::Searching)
        };
        let has_head_start_failed = self.is_head_start
            && self.queries.is_empty()
            && self.cluster.failed.all().iter().any(is_unanswered);
        self.next_step <= now || has_head_start_failed
    }

    fn step(&mut self, now: Instant) {
        let limits = self.cluster.env.limits();
        self.cluster.failed.remove_idle(limits, now);
        let mut is_any_confirmed = false;
        let mut is_any_new = false;
        let mut is_any_unanswered = false;
        for route in self.open_routes() {
            match route.finding {
                Finding::Confirmed { by, at } if self.last_step <= at => {
                    is_any_confirmed = true;
                    self.ask_next(Vec::from_iter(self.cluster.env_of(&by)), 1);
                }
                _ if self.last_step < route.since => is_any_new = true,
                _ => is_any_unanswered = true,
            }
        }
        self.last_step = now;
        self.next_step = now + limits.next_node();
        self.is_head_start = false;
        if is_any_unanswered {
            self.ask_side_by_side();
        } else if is_any_confirmed {
            self.ask_for_second_opinion(now);
        } else if is_any_new {
            self.second_opinion_at = now + SECOND_OPINION_INTERVAL;
            self.is_head_start = self.ask_next(self.cluster.known_nodes(), 1);
            if !self.is_head_start {
                self.ask_side_by_side();
            }
        }
    }

    fn ask_side_by_side(&mut self) {
        self.ask_next(self.cluster.known_nodes(), FIRST_QUERIES_PER_STEP);
        self.ask_seeds();
    }

    fn ask_seeds(&mut self) {
        let is_lookup_late = self.seed_lookup.is_some();
        self.seed_lookup = self.cluster.look_up_seeds();
        if self.seed_lookup.is_none() || is_lookup_late {
            self.ask_next(self.cluster.seeds(), FIRST_QUERIES_PER_STEP);
        }
    }

    fn ask_for_second_opinion(&mut self, now: Instant) {
        if self.second_opinion_at <= now {
            self.second_opinion_at = now + SECOND_OPINION_INTERVAL;
            self.ask_next(self.cluster.known_nodes(), 1);
            let routes = self.cluster.failed.all();
            if routes.iter().any(|route| self.failing_since(route) + LONGEST_FAILOVER <= now) {
                self.ask_seeds();
            }
        }
    }

    /// A route is forgotten between rare calls, but its owner's outage is not.
    fn failing_since(&self, route: &FailedRoute) -> Instant {
        let down_since = self.cluster.node(route.keys.slot()).down_since();
        down_since.map_or(route.since, |since| since.min(route.since))
    }

    /// Asks up to `most` of the `nodes` that were never asked, or else the one that has waited
    /// longest. Returns whether there was any.
    fn ask_next(&mut self, nodes: Vec<E>, most: usize) -> bool {
        let routes = self.cluster.failed.all();
        let mut nodes: Vec<_> = nodes.into_iter().map(|env| (env.address(), env)).collect();
        nodes.retain(|(address, _)| !self.queries.contains_key(address));
        // An owner is asked only about the others: its own requests try to reach it.
        nodes.retain(|(address, _)| routes.iter().any(|route| route.owner != *address));
        let last_asked = |address: &String| self.ended.get(address).map(|query| query.at);
        nodes.sort_by_key(|(address, _)| last_asked(address));
        let never_asked = nodes.iter().filter(|(address, _)| last_asked(address).is_none()).count();
        nodes.truncate(never_asked.clamp(1, most));
        let has_any = !nodes.is_empty();
        for (address, env) in nodes {
            self.queries.insert(address, OwnerQuery::new(self.cluster.node_at(env)));
        }
        has_any
    }

    /// Removes the routes whose slot has a new owner, and returns the others.
    fn open_routes(&self) -> Vec<FailedRoute> {
        let routes = self.cluster.failed.all().into_iter();
        let (open, mended): (Vec<_>, _) = routes.partition(|route| self.cluster.still_has(route));
        mended.iter().for_each(|route| self.cluster.failed.remove(&route.owner));
        open
    }

    /// Records the routes for which no node answers, and cleans up after the last route.
    fn conclude(&mut self, now: Instant) {
        let routes = self.open_routes();
        if routes.is_empty() && self.queries.is_empty() {
            self.ended.clear();
            self.seed_lookup = None;
            return self.cluster.drop_unused_nodes();
        }
        let refusal = self.ended.values().find_map(|query| query.refusal.clone());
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
        match route.finding {
            Finding::NoAnswer { .. } => true,
            Finding::Confirmed { at, .. } => at + limits.for_leases().late_reply() <= now,
            Finding::Searching if route.since + limits.slow_call() <= now => true,
            Finding::Searching if self.is_head_start || self.seed_lookup.is_some() => false,
            Finding::Searching => {
                addresses.iter().filter(|it| **it != route.owner).all(|address| {
                    self.ended.get(address).is_some_and(|query| route.since <= query.at)
                })
            }
        }
    }
}
