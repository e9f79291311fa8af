//! All servers of a mutex: one, a cluster, or several that vote.

mod connect;
mod detached_release;
pub(super) mod dispatch;

use crate::engine::quorum::waiting::ReleaseChannel;
use crate::engine::transport::node::Node;
use crate::engine::transport::route::Route;
use crate::engine::{Env, Inbox, Lane, WaitFaults};
use crate::machine::Subscription;
use crate::protocol::{Fault, LockKeys, Request};
use crate::{ConnectionId, Instant};
use dispatch::{Detached, Dispatch, Handover};
use std::sync::Arc;
use std::time::Duration;

/// All servers of a mutex.
pub struct Servers<E: Env> {
    env: E,
    inbox: Arc<Inbox>,
    /// Names this process in its channels.
    process: Arc<str>,
    /// One, unless several servers vote.
    voters: Vec<Route<E>>,
    handover: Arc<Handover<E>>,
    troubles: WaitFaults,
}

impl<E: Env> Servers<E> {
    /// Those servers, of which there is one at least. `process` is a word that no other process
    /// has.
    pub fn new(env: E, inbox: Arc<Inbox>, process: Arc<str>, voters: Vec<Route<E>>) -> Self {
        let handover = Arc::new(Handover::new(inbox.background.clone()));
        Self { env, inbox, process, voters, handover, troubles: WaitFaults::default() }
    }

    /// The clock and the sleep.
    pub fn env(&self) -> &E {
        &self.env
    }

    /// The waiters and the background of this mutex.
    pub fn inbox(&self) -> &Arc<Inbox> {
        &self.inbox
    }

    /// The waits that get no answer.
    pub fn troubles(&self) -> &WaitFaults {
        &self.troubles
    }

    pub(crate) fn release_channel(&self) -> ReleaseChannel<'_, E> {
        ReleaseChannel { env: &self.env, voters: &self.voters, local: &self.inbox.local_queues }
    }

    pub(crate) fn voters(&self) -> &[Route<E>] {
        &self.voters
    }

    /// Whether several servers vote.
    pub fn is_quorum(&self) -> bool {
        self.voters.len() > 1
    }

    /// Every server that is known.
    pub fn nodes(&self) -> Vec<Arc<Node<E>>> {
        self.voters.iter().flat_map(Route::nodes).collect()
    }

    /// The open connection of callers that has this id.
    pub fn connection(&self, id: ConnectionId) -> Option<Arc<E::Connection>> {
        self.voters.iter().find_map(|route| route.connection(id))
    }

    /// The server, where there is one for all locks.
    pub fn only_node(&self) -> Option<&Arc<Node<E>>> {
        match &*self.voters {
            [Route::Server(node)] => Some(node),
            _ => None,
        }
    }

    /// The servers that together have all locks; in a quorum, one connected server.
    pub fn owners(&self) -> Vec<Arc<Node<E>>> {
        let is_open = |voter: &&Route<E>| {
            voter.nodes().iter().any(|node| node.current(Lane::Callers).is_some())
        };
        self.voters.iter().find(is_open).unwrap_or(&self.voters[0]).owners()
    }

    /// The server of a lock; in a quorum, the first one.
    pub fn node(&self, keys: &LockKeys) -> Arc<Node<E>> {
        self.voters[0].node(keys)
    }

    /// Asks about a lock, and waits for the reply until `until`.
    pub fn ask(&self, lane: Lane, request: Request, until: Instant) -> Dispatch<E> {
        Dispatch::new(&self.voters, &self.handover, lane, request, until, self.env.now())
    }

    /// This process's channel for a lock, where messages on it come in already.
    pub(crate) fn standing_channel(&self, keys: &LockKeys) -> Option<Arc<str>> {
        let [route] = &*self.voters else { return None };
        route.node(keys).standing_channel(|| route.channel(keys, &self.process))
    }

    /// Whether a lease is no longer than any server waits for once it may have forgotten it.
    ///
    /// # Errors
    /// A sentence that names the values and the remedy.
    pub fn check_expiry(&self, expiry: Duration) -> Result<(), String> {
        self.voters.iter().try_for_each(|route| route.check_expiry(expiry))
    }

    /// Whether replicas have to acknowledge a grant before it counts.
    pub(crate) fn needs_acknowledgement(&self) -> bool {
        self.voters.iter().any(Route::needs_acknowledgement)
    }

    /// Subscribes this process to its channel. A quorum has no queue: its order would differ from
    /// server to server.
    pub(crate) async fn subscribe(&self, keys: &LockKeys) -> Result<Subscription, Fault> {
        let [route] = &*self.voters else { return Ok(Subscription::NoQueue) };
        route.subscribe(keys, &self.process).await
    }

    /// Whether the callers have a connection to the server of a lock, and the background has none.
    pub(crate) fn has_callers_only(&self, keys: &LockKeys) -> bool {
        let has = |lane| {
            let is_open = |route: &Route<E>| route.node(keys).current(lane).is_some();
            self.voters.iter().all(is_open)
        };
        !has(Lane::Background) && has(Lane::Callers)
    }

    /// Whether every request replaces the length of a lease, so that a late one may cut it.
    pub(crate) fn replaces_leases(&self, keys: &LockKeys) -> bool {
        self.voters.iter().any(|route| route.node(keys).replaces_leases())
    }

    /// Whether a waiter that was answered over this connection hears of the lock: it still stands
    /// and, for one that `listens`, is the one that brings our messages. A cluster's former owner
    /// of a slot, a replica now, takes subscriptions all the same.
    pub(crate) fn reaches(&self, keys: &LockKeys, connection: ConnectionId, listens: bool) -> bool {
        let [route] = &*self.voters else { return true };
        match listens && route.node(keys).open_connection(connection).is_some() {
            true => self.standing_channel(keys).is_some(),
            // A server that is about to get the slot has answered: no messages come from there yet.
            false => route.connection(connection).is_some(),
        }
    }

    /// Connects to all servers, or to a majority of a quorum, so that errors are reported now.
    ///
    /// # Errors
    /// The fault of one server that refuses us for good, or of the first where too few can be
    /// reached. Two voters that lead to the same server.
    pub async fn connect(&self) -> Result<(), Fault> {
        connect::connect(&self.env, &self.voters).await
    }

    pub(crate) fn take_detached(&self) -> Vec<Detached<E>> {
        self.handover.take()
    }
}
