//! One request, from its making to its reply.
//!
//! While this object lives, it knows whether the request was written, and to which connection.

mod acknowledged;
mod advance;
mod history;
mod moving;
mod replied;

use crate::engine::failover::acknowledgements::ReplicaCheck;
use crate::engine::failover::restore_claim::RestoreClaim;
use crate::engine::quorum::same_server::Voter;
use crate::engine::shared_reply::{Read, SharedReply};
use crate::engine::transport::node::Connecting;
use crate::engine::transport::route::{Route, Seeds};
use crate::engine::{CallMode, Connection, Env, Lane, Node, Reply};
use crate::machine::Response;
use crate::protocol::plain::{Dialect, RawCommand};
use crate::protocol::{Command, Fault, Request, Value};
use crate::{ConnectionId, Instant};
use acknowledged::WritePoint;
use std::sync::Arc;
use std::time::Duration;

/// A request follows at most this many redirects.
const MAX_REDIRECTS: u32 = 5;
/// A request asks a server at most this many times whether it may have forgotten grants.
const MAX_HISTORY_REQUESTS: u32 = 5;

/// One request on its way.
pub struct Exchange<E: Env> {
    route: Route<E>,
    node: Arc<Node<E>>,
    lane: Lane,
    request: Request,
    /// After this the reply no longer matters.
    until: Instant,
    phase: Phase<E>,
    dialect: Dialect,
    /// Why the server refused the previous dialect.
    refused: Option<Fault>,
    /// Why the server refused EVALSHA.
    digest_refused: Option<Fault>,
    sent: Instant,
    /// The connection that it was written to.
    written_on: Option<ConnectionId>,
    /// A batch may carry the request, and leave it undecided.
    may_be_batched: bool,
    redirects: u32,
    /// The next server is to be asked for a slot that it is about to get.
    asking: bool,
    /// Whether the request should still be written. If not, it only opens the connection.
    is_wanted: bool,
    sleep: Option<E::Sleep>,
    /// The server wanted another login once.
    has_logged_in_anew: bool,
    /// The holder whose lock a server may have forgotten.
    holder: Option<RestoreClaim>,
    /// How often the server was asked for its history.
    settlings: u32,
    /// The server is to be asked for its history before anything else.
    must_settle: bool,
    /// The server seems to have forgotten the lock: it is restored once.
    is_missing: bool,
    /// The server's number, if it votes with others.
    voter: Option<usize>,
    /// Where replicas have to acknowledge what the server says.
    written_in: Option<WritePoint>,
}

enum Phase<E: Env> {
    /// Looking for any server of a cluster that answers.
    Seeking(Box<Seeds<E>>),
    Connecting(Connecting<E>),
    /// By a script.
    Called(Arc<E::Connection>, Reply),
    /// By plain commands.
    Sent(Arc<E::Connection>, Vec<Reply>, Vec<Result<Value, Fault>>),
    /// Finding out whether the plain commands of this dialect are allowed.
    Probing(Arc<E::Connection>, Reply),
    /// Asking for the history of the server, or that of a slot.
    Settling(Arc<E::Connection>, Arc<SharedReply>, u16),
    /// Finding out whether enough replicas follow a server that is to settle.
    Confirming(Arc<E::Connection>, Arc<ReplicaCheck>, u16),
    /// Finding out whether enough replicas have what the server has just promised.
    Acknowledging(Arc<E::Connection>, Arc<ReplicaCheck>, Response),
    /// Asking for the history of the server, on which this reply from a moving slot depends.
    Verifying(Arc<E::Connection>, Arc<SharedReply>, Option<u16>, Read),
    /// Showing the holder to the server before its release.
    Showing(Arc<E::Connection>, Reply),
    /// Finding out which servers have which slots, before going on at the one that was named, if
    /// one was.
    Mapping(Arc<E::Connection>, Arc<SharedReply>, String),
}

impl<E: Env> Exchange<E> {
    /// Sends `request` as soon as it is polled, and waits for the reply until `until`.
    pub(crate) fn new(
        route: &Route<E>,
        lane: Lane,
        request: Request,
        now: Instant,
        until: Instant,
    ) -> Self {
        let node = route.node(&request.keys);
        Self {
            route: route.clone(),
            phase: match route.seeds(lane) {
                Some(seeds) => Phase::Seeking(Box::new(seeds)),
                None => Phase::Connecting(node.connection(lane)),
            },
            dialect: node.dialect(&request.keys.lock),
            sent: now,
            node,
            lane,
            request,
            until,
            refused: None,
            digest_refused: None,
            written_on: None,
            may_be_batched: false,
            redirects: 0,
            asking: false,
            is_wanted: true,
            sleep: None,
            has_logged_in_anew: false,
            holder: None,
            settlings: 0,
            must_settle: false,
            is_missing: false,
            voter: None,
            written_in: None,
        }
    }

    /// The same as one vote among several.
    pub(crate) fn of_voter(self, number: usize) -> Self {
        Self { voter: Some(number), ..self }
    }

    /// The connection that the request was written to.
    pub fn written_on(&self) -> Option<ConnectionId> {
        self.written_on
    }

    /// The other servers have decided. A request that takes the lock or shortens its lease is no
    /// longer written: it could arrive after the release.
    pub(crate) fn outvoted(&mut self) {
        if let Some((token, length)) = self.cuts() {
            if let Some(connection) = self.written_on {
                self.node.outvoted.add(token, length, connection, self.sent);
            }
            self.is_wanted = false;
        } else if matches!(self.request.command, Command::Acquire { .. }) {
            self.is_wanted = false;
        }
    }

    /// The owner token and the new length, where this replaces the length of a lease.
    fn cuts(&self) -> Option<(&Arc<str>, Duration)> {
        match &self.request.command {
            Command::Extend { token, expiry } => Some((token, *expiry)),
            Command::Renew { token, expiry } if self.dialect.replaces_leases() => {
                Some((token, *expiry))
            }
            _ => None,
        }
    }

    /// Whether an earlier extension may still shorten the lease that this server has just
    /// confirmed.
    fn may_be_cut(&self, connection: ConnectionId) -> bool {
        match &self.request.command {
            Command::Extend { token, expiry } | Command::Renew { token, expiry } => {
                let now = self.node.env().now();
                self.node.outvoted.may_cut(token, *expiry, connection, self.sent, now)
            }
            _ => false,
        }
    }

    /// Whether its script can reach the lock's queue. In a moving slot it cannot.
    pub(crate) fn has_queue(&self) -> bool {
        self.dialect.has_queue()
    }

    /// When it was written.
    pub fn sent(&self) -> Instant {
        self.sent
    }

    /// The connection that is to bring a reply.
    fn connection(&self) -> Option<&Arc<E::Connection>> {
        match &self.phase {
            Phase::Seeking(_) | Phase::Connecting(_) => None,
            Phase::Called(connection, _)
            | Phase::Sent(connection, ..)
            | Phase::Probing(connection, _)
            | Phase::Settling(connection, ..)
            | Phase::Verifying(connection, ..)
            | Phase::Confirming(connection, ..)
            | Phase::Acknowledging(connection, ..)
            | Phase::Showing(connection, _)
            | Phase::Mapping(connection, ..) => Some(connection),
        }
    }

    /// The connection that is to bring the next reply, and since when. Replies come in this order.
    pub(crate) fn awaits(&self) -> Option<(ConnectionId, Instant)> {
        match &self.phase {
            Phase::Called(connection, _)
            | Phase::Sent(connection, ..)
            | Phase::Showing(connection, _) => Some((connection.id(), self.sent)),
            Phase::Settling(connection, reply, _) => Some((connection.id(), reply.sent)),
            // What the others wait for was written later than the request.
            _ => None,
        }
    }

    /// The server that has answered, and over which connection.
    pub(crate) fn answered_by(&self) -> Option<Voter<E>> {
        Some((self.node.clone(), self.connection()?.clone()))
    }

    /// Gives the connection up if it is silent: no reply for `patience`, to this or to another
    /// request.
    pub(crate) fn suspect(&self, patience: Duration) {
        let Some(connection) = self.connection() else { return };
        self.node.suspect(connection, self.sent, patience);
    }

    /// The request is made for a holder, who may show itself to a server that has forgotten it.
    pub(crate) fn show(&mut self, holder: RestoreClaim) {
        self.holder = Some(holder);
    }

    fn write(&mut self, connection: Arc<E::Connection>, in_full: bool) {
        if !self.is_wanted {
            // It ends there: by now it could cut a longer lease, or take a lock that is released.
            self.phase = Phase::Connecting(self.node.connection(self.lane));
            return;
        }
        self.sent = self.node.env().now();
        let id = connection.id();
        let in_full = in_full || self.digest_refused.is_some() || self.node.needs_source();
        self.phase = match self.instead(&connection, in_full) {
            Some(phase) => phase,
            None => self.write_request(connection, in_full),
        };
        self.written_in = self.written_in(id);
    }

    fn write_request(&mut self, connection: Arc<E::Connection>, in_full: bool) -> Phase<E> {
        let is_first = self.written_on.replace(connection.id()).is_none();
        match self.script(connection.id()) {
            Some(script) => {
                self.tell_of_showing(script, connection.id());
                let how = match self.request.command {
                    _ if self.asking => CallMode::Asking,
                    _ if in_full => CallMode::InFull,
                    Command::Acquire { .. } if is_first => CallMode::MayBatch,
                    _ => CallMode::ByDigest,
                };
                self.may_be_batched = how == CallMode::MayBatch;
                let reply = connection.call(script, &self.request, how);
                Phase::Called(connection, reply)
            }
            None => {
                let mut commands = self.dialect.commands(&self.request);
                if self.asking {
                    // It lets one command through.
                    let asking = || RawCommand::from([b"ASKING".to_vec()]);
                    commands = commands.into_iter().flat_map(|it| [asking(), it]).collect();
                }
                let replies = connection.send(&commands);
                Phase::Sent(connection, replies, Vec::new())
            }
        }
    }
}
