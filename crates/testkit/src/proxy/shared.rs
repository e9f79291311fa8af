//! The state that all connections of a proxy share: modes, rules and counters.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use super::link::Link;
use super::rule::{ActiveRule, Rule, RuleHandle};

const LOG_LIMIT: usize = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    ToServer,
    ToClient,
    Both,
}

/// The faults that apply to all connections.
#[derive(Default)]
pub(super) struct Modes {
    stuck_to_server: bool,
    stuck_to_client: bool,
    pub(super) refuse: bool,
    pub(super) hang: bool,
    pub(super) drop_pushes: bool,
    pub(super) drip: bool,
    pub(super) delay: Duration,
}

impl Modes {
    pub(super) fn blackhole(&mut self, direction: Direction) {
        self.stuck_to_server |= direction != Direction::ToClient;
        self.stuck_to_client |= direction != Direction::ToServer;
    }

    pub(super) fn heal(&mut self) {
        (self.stuck_to_server, self.stuck_to_client) = (false, false);
        (self.refuse, self.hang) = (false, false);
    }

    pub(super) fn stuck(&self, direction: Direction) -> bool {
        match direction {
            Direction::ToServer => self.stuck_to_server,
            Direction::ToClient => self.stuck_to_client,
            Direction::Both => self.stuck_to_server && self.stuck_to_client,
        }
    }
}

pub(super) struct State {
    /// The server for new connections.
    pub(super) target: SocketAddr,
    pub(super) modes: Modes,
    /// The number of calls of `Proxy::let_go`.
    pub(super) releases: u64,
    pub(super) requests: u64,
    pub(super) connections: u64,
    pub(super) log: VecDeque<Vec<Vec<u8>>>,
    pub(super) ended: bool,
    rules: Vec<Arc<ActiveRule>>,
    links: Vec<Weak<Link>>,
}

/// The error of a wait that ended because the connection was closed.
pub(super) struct Closed;

pub(super) struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

impl Shared {
    pub(super) fn new(target: SocketAddr) -> Self {
        let state = State {
            target,
            modes: Modes::default(),
            releases: 0,
            requests: 0,
            connections: 0,
            log: VecDeque::new(),
            ended: false,
            rules: Vec::new(),
            links: Vec::new(),
        };
        Self { state: Mutex::new(state), changed: Condvar::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn target(&self) -> SocketAddr {
        self.look(|state| state.target)
    }

    pub(super) fn look<T>(&self, look: impl FnOnce(&State) -> T) -> T {
        look(&self.state())
    }

    /// Changes the state and wakes all waiting threads.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state());
        self.changed.notify_all();
        result
    }

    /// Waits until `done`. Returns `false` at the deadline.
    pub(super) fn wait(&self, deadline: Instant, done: impl Fn(&State) -> bool) -> bool {
        let mut state = self.state();
        loop {
            if done(&state) {
                return true;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }
            state = self.sleep(state, Some(left));
        }
    }

    /// Blocks a connection's thread until `done` or the deadline.
    pub(super) fn pause(
        &self,
        link: &Link,
        deadline: Option<Instant>,
        done: impl Fn(&State) -> bool,
    ) -> Result<(), Closed> {
        let mut state = self.state();
        loop {
            if state.ended || link.is_closed() {
                return Err(Closed);
            }
            let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            if done(&state) || left.is_some_and(|left| left.is_zero()) {
                return Ok(());
            }
            state = self.sleep(state, left);
        }
    }

    fn sleep<'a>(
        &'a self,
        state: MutexGuard<'a, State>,
        at_most: Option<Duration>,
    ) -> MutexGuard<'a, State> {
        let at_most = at_most.unwrap_or(Duration::from_secs(1));
        self.changed.wait_timeout(state, at_most).unwrap_or_else(PoisonError::into_inner).0
    }

    pub(super) fn add_rule(self: &Arc<Self>, rule: Rule) -> RuleHandle {
        let armed = Arc::new(ActiveRule::new(rule));
        self.state().rules.push(Arc::clone(&armed));
        RuleHandle { armed, shared: Arc::downgrade(self) }
    }

    pub(super) fn clear_rules(&self) {
        self.state().rules.clear();
    }

    /// The rule that applies to a message. Every rule counts the message, so that one rule's `nth`
    /// does not depend on other rules.
    pub(super) fn rule_for(
        &self,
        applies: impl Fn(&ActiveRule) -> bool,
    ) -> Option<Arc<ActiveRule>> {
        // Matchers may run a test's closures, so call them outside the mutex.
        let rules = self.look(|state| state.rules.clone());
        let active = rules.into_iter().filter(|rule| !rule.is_removed());
        let applicable: Vec<Arc<ActiveRule>> = active.filter(|rule| applies(rule)).collect();
        applicable.into_iter().next()
    }

    pub(super) fn fired(&self, armed: &ActiveRule) {
        self.update(|_| armed.count_fired());
    }

    pub(super) fn log_all(&self, requests: Vec<Vec<Vec<u8>>>) {
        self.update(|state| {
            state.log.extend(requests);
            let surplus = state.log.len().saturating_sub(LOG_LIMIT);
            state.log.drain(..surplus);
        });
    }

    /// Stores the connection so that it can be closed later. Returns `false` during shutdown.
    pub(super) fn register(&self, link: &Arc<Link>) -> bool {
        self.update(|state| {
            state.links.retain(|link| link.strong_count() > 0);
            state.links.push(Arc::downgrade(link));
            !state.ended
        })
    }

    pub(super) fn links(&self) -> Vec<Arc<Link>> {
        let links: Vec<Weak<Link>> = self.look(|state| state.links.clone());
        links.iter().filter_map(Weak::upgrade).filter(|link| !link.is_closed()).collect()
    }
}
