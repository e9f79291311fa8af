//! What the engine needs from its environment.

use super::Event;
use super::lease::Lease;
use super::reply::Reply;
use super::waiting::inbox::Inbox;
use crate::protocol::plain::RawCommand;
use crate::protocol::{Fault, Request, Script};
use crate::{ConnectionId, Instant};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// Which of a node's two connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// For callers and for messages.
    Callers,
    /// For renewals and late releases: a blocked caller or executor cannot hold them up.
    Background,
}

/// What a connection is opened for.
pub struct ConnectOptions {
    /// Which of the node's connections it will be.
    pub lane: Lane,
    /// The channels to subscribe to before anybody uses it.
    pub channels: Vec<Arc<str>>,
    /// Where messages go, and the news that the connection has ended.
    pub inbox: Arc<Inbox>,
    /// The last connection took messages: no simpler greeting is to be tried.
    pub takes_messages: bool,
    /// The last attempt came to nothing, or to a connection that soon ended.
    pub is_repeated: bool,
}

/// The clock, the timer and the connections to one server. Cheap to clone.
pub trait Env: Clone + 'static {
    /// A connection to the server.
    type Connection: Connection;
    /// An attempt to connect. Dropped, it leaves nothing behind.
    type Dial: Future<Output = Result<Arc<Self::Connection>, Fault>> + Unpin;
    /// Ends at its instant.
    type Sleep: Future<Output = ()> + Unpin;
    /// Sees to it that [`Lease::expire`] is called at the deadline, until it is dropped.
    type Watch;

    /// The time, on a clock that never steps and goes on in suspend.
    fn now(&self) -> Instant;
    /// Sleeps.
    fn sleep_until(&self, when: Instant) -> Self::Sleep;
    /// Connects and logs in. Outside of a cluster, no connection to a replica is a success.
    fn dial(&self, options: ConnectOptions) -> Self::Dial;
    /// What an attempt to connect is waiting for, for messages: "the credentials". Empty: not
    /// known.
    fn step(_dial: &Self::Dial) -> String {
        String::new()
    }
    /// The future that is being polled waits for something that this connection brings; `None`: for
    /// something else. For threads that read while they wait.
    fn waits_for(&self, _connection: Option<ConnectionId>) {}
    /// The future that is being polled is about to use this connection. For runtimes that read it.
    fn uses(&self, _connection: &Arc<Self::Connection>) {}
    /// Watches the deadline of a lease.
    fn watch(&self, lease: &Arc<Lease>) -> Self::Watch;
    /// Reports an event to logs and metrics. Must not run user code on the timer's or the
    /// watchdog's thread.
    fn report(&self, event: Event);
    /// The server's address without a password, for messages.
    fn address(&self) -> String;
    /// The environment for another server of the same cluster, named `host:port` as in a redirect.
    /// An empty host means the host of this server; `?` is a host that cannot be reached.
    fn at(&self, address: &str) -> Self;
}

/// What a server said of itself when a connection was opened.
#[derive(Clone, Copy, Debug, Default)]
pub struct ServerFacts {
    /// `uptime_in_seconds`, which may be up to a second too long or too short.
    pub uptime: Option<Duration>,
    /// It answered LOADING.
    pub is_loading: bool,
    /// It has `replica-read-only no`: after a demotion it would still accept writes.
    pub writes_as_replica: bool,
}

/// How a script is named to a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallMode {
    /// By its digest.
    ByDigest,
    /// By its digest, or as part of a [`Batch`](crate::protocol::Batch): the connection chooses.
    MayBatch,
    /// With its source.
    InFull,
    /// With its source, after ASKING: the server is about to get the slot.
    Asking,
}

/// An ordered stream of requests to one server, with replies in the same order and messages in
/// between.
pub trait Connection: 'static {
    /// The id of this connection.
    fn id(&self) -> ConnectionId;
    /// The run of the server at the other end, where it says so.
    fn server(&self) -> Option<&str>;
    /// Whether the server settled when the connection was opened, or was to be asked for that.
    fn settles(&self) -> bool {
        false
    }
    /// What the server said of itself when the connection was opened.
    fn facts(&self) -> ServerFacts {
        ServerFacts::default()
    }
    /// Asks by a script.
    fn call(&self, script: Script, request: &Request, mode: CallMode) -> Reply;
    /// Sends plain commands in one piece.
    fn send(&self, commands: &[RawCommand]) -> Vec<Reply>;
    /// Subscribes; the reply comes when messages do.
    fn subscribe(&self, channel: &str) -> Reply;
    /// Whether messages on the channel come in.
    fn is_subscribed(&self, channel: &str) -> bool;
    /// Whether messages can come in at all.
    fn takes_messages(&self) -> bool;
    /// Whether it has ended.
    fn is_closed(&self) -> bool;
    /// Closes it. Every request without a reply fails with
    /// [`FaultKind::Unknown`](crate::protocol::FaultKind::Unknown).
    fn close(&self, why: &str);
    /// When a reply was last read. A message does not show that requests arrive.
    fn last_reply(&self) -> Instant;
    /// Reads without blocking, for a connection that is read only while a thread waits, or whose
    /// runtime may be busy.
    fn read_if_idle(&self);
    /// Writes at once what was to leave together with more.
    fn write_now(&self) {}
}
