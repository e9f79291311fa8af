//! All servers of a mutex: one, a cluster, or several that vote.

pub(super) mod dispatch;

use crate::engine::quorum::same_server::{Voter, find_duplicate};
use crate::engine::quorum::waiting::ReleaseChannel;
use crate::engine::sync::lock;
use crate::engine::transport::route::Route;
use crate::engine::{Connection as _, Env, Event, EventKind, Inbox, Lane, Node, WaitFaults};
use crate::machine::{LossReason, PendingRelease, Response, Subscription};
use crate::protocol::{Fault, LockKeys, Request};
use crate::quorum;
use crate::{ConnectionId, Instant};
use dispatch::{Detached, Dispatch, Handover};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// How long the last servers may take to connect once a majority has.
const LAST_VOTERS_TIMEOUT: Duration = Duration::from_millis(200);
/// A subscription follows at most this many redirects.
const MAX_REDIRECTS: u32 = 5;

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
        let background = inbox.background.clone();
        let handover = Arc::new(Handover { background, detached: Mutex::default() });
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
        let mut redirects = 0;
        loop {
            let node = route.node(keys);
            let outcome = node.subscribe(&keys.lock, route.channel(keys, &self.process)).await;
            match &outcome {
                Err(fault) if &*fault.code == "MOVED" && redirects < MAX_REDIRECTS => {
                    let Some(address) = route.redirect(fault) else { return outcome };
                    route.owner(keys, &node, &address);
                    redirects += 1;
                }
                Err(fault) if fault.code.is_empty() => {
                    route.unreachable(keys, &node);
                    return outcome;
                }
                _ => return outcome,
            }
        }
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
        self.connect_to_most().await?;
        let mut connected: Vec<Voter<E>> = Vec::new();
        for voter in &self.voters {
            let open = |node: &Arc<Node<E>>| Some((node.clone(), node.current(Lane::Callers)?));
            // The servers of one cluster have one vote together.
            let Some(open) = voter.nodes().iter().find_map(open) else { continue };
            connected.push(open);
            find_duplicate(&connected).map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    async fn connect_to_most(&self) -> Result<(), Fault> {
        let mut attempts: Vec<_> =
            self.voters.iter().map(|voter| Box::pin(voter.connect())).collect();
        let (voters, mut faults, mut sleep) = (self.voters.len(), Vec::new(), None);
        poll_fn(|cx| {
            let mut refused = None;
            attempts.retain_mut(|attempt| match attempt.as_mut().poll(cx) {
                Poll::Pending => true,
                Poll::Ready(Ok(())) => false,
                Poll::Ready(Err(fault)) if !fault.may_pass() => {
                    refused = Some(fault);
                    false
                }
                Poll::Ready(Err(fault)) => {
                    faults.push(fault);
                    false
                }
            });
            let connected = voters - attempts.len() - faults.len();
            match refused {
                Some(fault) => Poll::Ready(Err(fault)),
                None if attempts.is_empty() && connected > voters / 2 => Poll::Ready(Ok(())),
                None if attempts.is_empty() => {
                    Poll::Ready(Err(unreachable(connected, voters, std::mem::take(&mut faults))))
                }
                None if connected > voters / 2 => {
                    let until = self.env.now() + LAST_VOTERS_TIMEOUT;
                    let sleep = sleep.get_or_insert_with(|| self.env.sleep_until(until));
                    Pin::new(sleep).poll(cx).map(Ok)
                }
                None => Poll::Pending,
            }
        })
        .await
    }

    /// Sends a release and does not wait for the reply. With an open connection, the request is
    /// written when this returns.
    pub fn give_back(&self, mut pending: PendingRelease) {
        let background = &self.inbox.background;
        let now = self.env.now();
        let is_connected =
            |route: &Route<E>| route.node(&pending.keys).current(Lane::Callers).is_some();
        if !self.voters.iter().any(is_connected) {
            return background.give_back(pending, now);
        }
        let mut ask = self.ask(Lane::Callers, pending.request(), Instant::NEVER);
        let polled = Pin::new(&mut ask).poll(&mut Context::from_waker(Waker::noop()));
        // Before this process can take the lock again.
        self.release_channel().announce_pending(&mut pending);
        // Nobody may get round to it: the process may be about to end.
        let open = |route: &Route<E>| route.node(&pending.keys).current(Lane::Callers);
        self.voters.iter().filter_map(open).for_each(|connection| connection.write_now());
        match polled {
            Poll::Ready(answered) => {
                self.tell_end(&mut pending, &answered);
                if let Some(when) = pending.answered(now, &answered) {
                    background.give_back(pending, when);
                }
            }
            Poll::Pending => {
                let is_awaited = self.is_quorum() && pending.guard.is_some();
                let release = Some((background.owe(), pending));
                self.handover.push(Detached { ask, release }, now);
                if is_awaited {
                    // A server may have to be told once more, and others know of it already.
                    background.look_now();
                }
            }
        }
    }

    /// Tells how the lock of a dropped guard ended, at the first answer to its release.
    pub(crate) fn tell_end(&self, pending: &mut PendingRelease, answered: &Response) {
        let Some(guard) = pending.guard.take() else { return };
        let what = match &answered.reply {
            Err(fault) => EventKind::NotReleased(fault.clone()),
            Ok(_) if pending.was_taken_away(&guard, answered) => {
                EventKind::Lost { reason: LossReason::TakenAway, fence: guard.fence }
            }
            Ok(_) => EventKind::Released,
        };
        self.env.report(Event { key: pending.keys.lock.clone(), label: guard.label, what });
    }

    pub(crate) fn take_detached(&self) -> Vec<Detached<E>> {
        std::mem::take(&mut *lock(&self.handover.detached))
    }
}

/// Why a quorum cannot be reached, or the one server.
fn unreachable(reached: usize, voters: usize, mut faults: Vec<Fault>) -> Fault {
    let message = quorum::too_few(reached, voters, "can be reached", faults.iter());
    let first = faults.swap_remove(0);
    if voters == 1 { first } else { Fault { message, ..first } }
}
