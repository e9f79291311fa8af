//! Asks one node of a cluster who owns the slots of the failed routes.
//!
//! The question is a GET of the lock. Unlike CLUSTER SLOTS it is cheap, every ACL for locks allows
//! it, and a node that is cut off answers CLUSTERDOWN instead of giving its stale slot map.

use super::Cluster;
use super::failed_routes::{FailedRoute, Finding};
use crate::Instant;
use crate::engine::connection::{Connection, Lane};
use crate::engine::env::Env;
use crate::engine::reply::Reply;
use crate::engine::shared_reply::SharedReply;
use crate::engine::transport::node::{Connecting, Node};
use crate::protocol::plain::RawCommand;
use crate::protocol::{Fault, Value};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// No thread may be reading the callers' connection, so the watchdog does that this often.
const READ_INTERVAL: Duration = Duration::from_millis(20);

/// The questions to one node. Their answers go into the slot map and the failed routes.
pub(super) struct OwnerQuery<E: Env> {
    pub(super) node: Arc<Node<E>>,
    phase: Phase<E>,
}

enum Phase<E: Env> {
    Connecting(Connecting<E>),
    Asking(Questions<E>),
}

struct Questions<E: Env> {
    connection: Arc<E::Connection>,
    lane: Lane,
    sent: Instant,
    replies: VecDeque<(FailedRoute, Reply)>,
    /// The routes for which the node has named another owner, with that owner.
    moved: Vec<(FailedRoute, E)>,
    slot_map: Option<Arc<SharedReply>>,
}

impl<E: Env> OwnerQuery<E> {
    pub(super) fn new(node: Arc<Node<E>>) -> Self {
        Self { phase: Phase::Connecting(node.connection(Lane::Background)), node }
    }

    /// See [`Connecting::may_be_slow`].
    pub(super) fn may_be_slow(&self) -> bool {
        let Phase::Connecting(connecting) = &self.phase else { return true };
        connecting.may_be_slow()
    }

    pub(super) fn cancel(self) {
        if let Phase::Connecting(connecting) = self.phase {
            connecting.cancel();
        }
    }

    /// When to poll again without a wake-up.
    pub(super) fn next_poll(&self, now: Instant) -> Instant {
        match &self.phase {
            Phase::Connecting(_) => Instant::NEVER,
            Phase::Asking(questions) if questions.lane == Lane::Callers => now + READ_INTERVAL,
            Phase::Asking(questions) => questions.deadline(&self.node),
        }
    }

    /// Ends with an error if the node has accepted no connection.
    pub(super) fn poll(
        &mut self,
        cluster: &Cluster<E>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), Fault>> {
        let node = &self.node;
        let questions = match &mut self.phase {
            Phase::Asking(questions) => questions,
            Phase::Connecting(connecting) => {
                let (connection, lane) = match ready!(Pin::new(connecting).poll(cx)) {
                    Ok(connection) => (connection, Lane::Background),
                    // A node at `maxclients` still answers on an open connection.
                    Err(fault) => (node.current(Lane::Callers).ok_or(fault)?, Lane::Callers),
                };
                self.phase = Phase::Asking(Questions::send(cluster, node, connection, lane));
                return self.poll(cluster, cx);
            }
        };
        if questions.poll(cluster, node, cx).is_pending() {
            if node.env().now() < questions.deadline(node) {
                return Poll::Pending;
            }
            if questions.lane == Lane::Background {
                node.suspect(&questions.connection, questions.sent, Duration::MAX);
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<E: Env> Questions<E> {
    fn send(
        cluster: &Cluster<E>,
        node: &Node<E>,
        connection: Arc<E::Connection>,
        lane: Lane,
    ) -> Self {
        let address = node.env().address();
        let mut routes = cluster.failed.all();
        routes.retain(|route| route.owner != address);
        let get = |route: &FailedRoute| {
            RawCommand::from([b"GET".to_vec(), route.keys.lock.as_bytes().to_vec()])
        };
        let commands: Vec<_> = routes.iter().map(get).collect();
        let sent = node.env().now();
        let replies = routes.into_iter().zip(connection.send(&commands)).collect();
        Self { connection, lane, sent, replies, moved: Vec::new(), slot_map: None }
    }

    fn deadline(&self, node: &Node<E>) -> Instant {
        self.sent + node.env().limits().for_leases().reply_timeout
    }

    fn poll(
        &mut self,
        cluster: &Cluster<E>,
        node: &Arc<Node<E>>,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        while let Some((route, reply)) = self.replies.front_mut() {
            let (reply, _) = ready!(Pin::new(reply).poll(cx));
            match named_owner(node, &reply) {
                Some(_) if lacks_address(&reply) => confirm(cluster, route, node),
                Some(owner) if owner.address() == route.owner => confirm(cluster, route, node),
                Some(owner) => self.moved.push((route.clone(), owner)),
                None => {}
            }
            self.replies.pop_front();
        }
        // A faster node has named the new owner, and this one may know less.
        self.moved.retain(|(route, _)| cluster.has_same_owner(route));
        if self.moved.is_empty() {
            return Poll::Ready(());
        }
        if self.slot_map.is_none() {
            self.sent = node.env().now();
            self.slot_map = cluster.ask_for_slots(&self.connection);
        }
        if let Some(slot_map) = &self.slot_map {
            self.follow(cluster, node, &ready!(slot_map.poll(cx)).0);
        }
        Poll::Ready(())
    }

    /// Gives the slots to their new owners.
    fn follow(&self, cluster: &Cluster<E>, node: &Arc<Node<E>>, slot_map: &Result<Value, Fault>) {
        match slot_map {
            Ok(slots) => {
                cluster.learn(node, slots);
                // The former default node may still have the old slot map.
                cluster.set_default_node(&cluster.node(self.moved[0].0.keys.slot()));
            }
            Err(fault) if fault.is_command_refusal() && !fault.is_outside_cluster() => {
                for (route, owner) in &self.moved {
                    cluster.replace_owner(&route.owner, owner);
                }
            }
            Err(_) => return,
        }
        // A route stays if `node` is its owner by another address, such as a host name.
        self.moved.iter().for_each(|(route, _)| confirm(cluster, route, node));
    }
}

/// The owner of the slot according to `node`'s `reply` to a GET, if it knows one.
fn named_owner<E: Env>(node: &Node<E>, reply: &Result<Value, Fault>) -> Option<E> {
    match reply {
        Err(fault) if fault.is_moved() => Some(node.env().at(fault.redirect_address()?)),
        Err(fault) if fault.may_pass() && !fault.is_redirect() => None,
        _ => Some(node.env().clone()),
    }
}

/// A cluster forgets the address of a node when another server answers there.
fn lacks_address(reply: &Result<Value, Fault>) -> bool {
    reply
        .as_ref()
        .err()
        .and_then(Fault::redirect_address)
        .is_some_and(|address| address.ends_with(":0"))
}

fn confirm<E: Env>(cluster: &Cluster<E>, route: &FailedRoute, node: &Node<E>) {
    let finding = Finding::Confirmed { by: node.env().address(), at: node.env().now() };
    cluster.failed.set_finding(&route.owner, finding);
}
