//! Connecting: find the addresses of a server, and open a connection to the first that grants
//! locks.
//!
//! Every stage has a time limit of its own, which the error names. Runs on the reactor's thread;
//! what may block there (looking up a name, the user's own code for credentials) runs on a thread
//! that ends with it.

use super::address::{Address, HostPort, Login, Place};
use super::cell::Cell;
use super::connection::Connection;
use super::greeting::{self, HandshakeLevel};
use super::identity::{Identity, Members};
use super::sentinel::Sentinels;
use super::stream::Stream;
use super::warnings::Warnings;
use crate::sys::clock;
use crate::sys::pacing::Pacing;
use crate::sys::reactor::Reactor;
use crate::sys::sleep::Sleep;
use crate::sys::threads::Threads;
use crate::sys::timer::Timer;
use redismutex_core::engine::{ConnectOptions, Connection as _, Inbox, lock};
use redismutex_core::protocol::{Fault, FaultKind};
use socket2::SockAddr;
use std::fmt;
use std::future::{Future, poll_fn};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

/// How long looking up a name may take.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the credentials callback may take.
const CREDENTIALS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the handshake with one server may take.
const GREETING_TIMEOUT: Duration = Duration::from_secs(3);

const NO_RESP3: &str = "the server does not speak RESP3: waiters poll";
const UNKNOWN_ENDPOINT: &str = "the cluster announces no endpoint for this node: set \
                                cluster-announce-hostname on it, or \
                                cluster-preferred-endpoint-type ip";

/// How the server is found.
#[derive(Clone)]
pub(crate) enum Target {
    Server(Arc<Address>),
    /// A node of a cluster.
    Node(Arc<Address>, Arc<Members>),
    /// The server that the Sentinels name.
    Sentinel(Arc<Sentinels>),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(address) | Self::Node(address, _) => address.fmt(f),
            Self::Sentinel(sentinels) => sentinels.fmt(f),
        }
    }
}

/// The connection, or why there is none.
pub(super) type Outcome = Result<Arc<Connection>, Fault>;

/// The server that an attempt to connect is for.
struct Peer<'a> {
    address: &'a Address,
    login: &'a Login,
    identity: Identity<'a>,
}

/// Connects to servers.
#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) reactor: Reactor,
    pub(crate) timer: Timer,
    pub(super) pacing: Arc<Pacing>,
    pub(super) warnings: Arc<Warnings>,
    /// What the attempt to connect is waiting for.
    pub(crate) step: Arc<Mutex<String>>,
}

impl Connector {
    pub(crate) fn new(threads: &Threads, warnings: Arc<Warnings>) -> Self {
        let Threads { reactor, timer, pacing, .. } = threads;
        let (reactor, timer, pacing) = (reactor.clone(), timer.clone(), pacing.clone());
        Self { reactor, timer, pacing, warnings, step: Arc::default() }
    }

    pub(super) fn begins(&self, step: &str) {
        step.clone_into(&mut lock(&self.step));
    }

    pub(super) async fn open(&self, target: &Target, opening: &ConnectOptions) -> Outcome {
        let (address, identity) = match target {
            Target::Server(address) => (address.clone(), Identity::Any),
            Target::Node(address, members) => (address.clone(), Identity::Node(members)),
            Target::Sentinel(sentinels) => {
                let (address, ids) = sentinels.primary(self, opening.lane).await?;
                (Arc::new(address), Identity::Primary(ids))
            }
        };
        if matches!(&address.place, Place::Tcp(HostPort { host, .. }) if host == "?") {
            return Err(unreachable(&address, UNKNOWN_ENDPOINT));
        }
        let login = self.login(&address).await?;
        let peer = Peer { address: &address, login: &login, identity };
        let opened = async { self.open_any(&self.places(&address).await?, &peer, opening).await };
        opened.await.map_err(|fault| match peer.identity.origin(&address) {
            Some(origin) if fault.kind == FaultKind::NotSent => {
                Fault { message: format!("{fault} ({origin})"), ..fault }
            }
            _ => fault,
        })
    }

    /// The first of `places` that grants locks.
    async fn open_any(
        &self,
        places: &[SockAddr],
        peer: &Peer<'_>,
        opening: &ConnectOptions,
    ) -> Outcome {
        let mut refused: Option<Fault> = None;
        for place in places {
            match self.open_at(place, peer, opening).await {
                Ok(connection) => return Ok(connection),
                // A replica, or a server that refuses, says more than one that cannot be reached.
                Err(fault) if refused.as_ref().is_none_or(|it| it.code.is_empty()) => {
                    refused = Some(fault);
                }
                Err(_) => {}
            }
        }
        Err(refused.unwrap_or_else(|| unreachable(peer.address, "its name has no address")))
    }

    /// Opens a connection with the fullest handshake that the server takes.
    ///
    /// Some proxies close the connection at a command that they do not know, but so does a server
    /// that restarts. A handshake counts as refused only if it ends a connection on which the bare
    /// handshake has just succeeded.
    async fn open_at(
        &self,
        place: &SockAddr,
        peer: &Peer<'_>,
        opening: &ConnectOptions,
    ) -> Outcome {
        use HandshakeLevel::{Bare, Full, Plain};
        let Peer { address, identity, .. } = peer;
        let mut attempts = [&[Full][..], &[Bare, Full], &[Bare, Plain], &[Bare]].into_iter();
        let mut levels = attempts.next().unwrap_or_default();
        loop {
            self.begins(&match identity.origin(address) {
                Some(origin) => format!("connecting ({origin})"),
                None => "connecting".to_owned(),
            });
            let (connection, mut unfinished) = self.connect(place, address, &opening.inbox).await?;
            self.begins("the greeting");
            let mut level = Full;
            let handshake = async {
                for next in levels {
                    level = *next;
                    greeting::greet(&connection, address, peer.login, opening, level).await?;
                }
                identity.verify(&connection, address, &self.warnings).await
            };
            let hint =
                address.access.tls.as_ref().map(|_| " (if this port has no TLS, write redis://)");
            let silent = || {
                Fault::not_sent(format!(
                    "no greeting within {GREETING_TIMEOUT:?}{}",
                    hint.unwrap_or_default()
                ))
            };
            let outcome = self.within(GREETING_TIMEOUT, handshake).await;
            let Err(fault) = outcome.unwrap_or_else(|| Err(silent())) else {
                if !connection.takes_messages() {
                    self.warnings.once(NO_RESP3, address);
                }
                unfinished.0 = None;
                connection.opened();
                return Ok(connection);
            };
            // A server that took the full handshake before is in trouble now.
            if opening.takes_messages {
                return Err(fault.at(address));
            }
            let was_closed = connection.is_closed() && fault.kind == FaultKind::NotSent;
            levels = match attempts.next() {
                Some(next) if was_closed && level != Bare => next,
                _ => {
                    let scheme = identity.tls_scheme();
                    let fault = greeting::suggest_tls(fault, &connection, address, scheme);
                    return Err(fault.at(address));
                }
            };
        }
    }

    /// A connection that was not greeted yet, read by the reactor. It ends with the second value,
    /// unless that is emptied.
    pub(super) async fn connect(
        &self,
        place: &SockAddr,
        address: &Address,
        inbox: &Arc<Inbox>,
    ) -> Result<(Arc<Connection>, Unfinished), Fault> {
        let socket = self.socket(place, address).await?;
        let stream = self.encrypt(socket, address).await?;
        let connection = Connection::new(stream, inbox.clone());
        self.reactor.watch(connection.clone());
        Ok((connection.clone(), Unfinished(Some(connection))))
    }

    pub(super) async fn within<T>(
        &self,
        limit: Duration,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        let mut future = pin!(future);
        let mut sleep = Sleep::new(clock::now() + limit, self.timer.clone());
        poll_fn(|cx| {
            if let Poll::Ready(value) = future.as_mut().poll(cx) {
                return Poll::Ready(Some(value));
            }
            Pin::new(&mut sleep).poll(cx).map(|()| None)
        })
        .await
    }

    /// Runs code that may block on a thread of its own, and waits no longer than `limit` for it.
    async fn elsewhere<T: Send + 'static>(
        &self,
        address: &Address,
        what: &str,
        limit: Duration,
        run: impl FnOnce() -> Result<T, String> + Send + 'static,
    ) -> Result<T, Fault> {
        self.begins(what);
        let cell = Cell::new();
        let put = cell.clone();
        let thread = std::thread::Builder::new().name("redismutex-helper".into());
        let spawned = thread.spawn(move || {
            let outcome = catch_unwind(AssertUnwindSafe(run));
            drop(put.put(outcome.unwrap_or_else(|_| Err("it panicked".into()))));
        });
        spawned.map_err(|error| unreachable(address, format!("no thread for {what}: {error}")))?;
        match self.within(limit, poll_fn(|cx| cell.poll(cx))).await {
            Some(outcome) => outcome.map_err(|why| unreachable(address, format!("{what}: {why}"))),
            None => Err(unreachable(address, format!("{what} took longer than {limit:?}"))),
        }
    }

    async fn login(&self, address: &Address) -> Result<Login, Fault> {
        if address.access.credentials.is_none() {
            return Ok(address.access.login.clone());
        }
        let access = address.access.clone();
        self.elsewhere(address, "the credentials", CREDENTIALS_TIMEOUT, move || access.login())
            .await
    }

    pub(super) async fn places(&self, address: &Address) -> Result<Vec<SockAddr>, Fault> {
        let HostPort { host, port } = match &address.place {
            Place::Unix(path) => {
                let place = SockAddr::unix(path).map_err(|error| unreachable(address, error))?;
                return Ok(vec![place]);
            }
            Place::Tcp(host) => host.clone(),
        };
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip, port).into()]);
        }
        let name = format!("looking up the name {host}");
        let look_up = move || match (&*host, port).to_socket_addrs() {
            Ok(places) => Ok(places.map(SockAddr::from).collect()),
            Err(error) => Err(error.to_string()),
        };
        self.elsewhere(address, &name, LOOKUP_TIMEOUT, look_up).await
    }

    #[cfg(feature = "tls-rustls")]
    async fn encrypt(&self, socket: OwnedFd, address: &Address) -> Result<Stream, Fault> {
        let (Place::Tcp(HostPort { host, .. }), Some(tls)) = (&address.place, &address.access.tls)
        else {
            return Ok(Stream::plain(socket));
        };
        // Certificates are read from files, which may be slow.
        let (host, tls) = (host.clone(), tls.clone());
        let session = move || super::tls::Session::new(&host, &tls);
        let session = self.elsewhere(address, "the certificates", LOOKUP_TIMEOUT, session).await?;
        Ok(Stream::encrypted(socket, session))
    }

    #[cfg(not(feature = "tls-rustls"))]
    async fn encrypt(&self, socket: OwnedFd, _: &Address) -> Result<Stream, Fault> {
        Ok(Stream::plain(socket))
    }
}

pub(super) fn unreachable(address: &Address, why: impl std::fmt::Display) -> Fault {
    Fault::not_sent(format!("no connection to {address}: {why}"))
}

/// A connection in the middle of its greeting. Dropped, it ends.
pub(super) struct Unfinished(pub(super) Option<Arc<Connection>>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let Some(connection) = &self.0 {
            connection.close("its greeting did not succeed");
        }
    }
}

#[cfg(test)]
#[path = "dial_tests.rs"]
mod tests;
