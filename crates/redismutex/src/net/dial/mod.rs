//! Opens a connection: tries each address of a server until a handshake succeeds.

pub(crate) mod attempt;

use super::config::{AccessConfig, Endpoint, HostPort, Login, ServerAddress};
use super::connection::Connection;
use super::connector::handshake::{self, Handshake, HandshakeLevel};
use super::connector::identity::ExpectedServer;
use super::connector::members::ClusterMembers;
use super::connector::{Connector, long_password, unreachable};
use super::login::with_login_hint;
use super::sentinel::SentinelClient;
use super::sentinel::confirmation::WatchedPrimary;
use crate::sys::clock;
use redismutex_core::engine::{ConnectOptions, Connection as _, DialStage};
use redismutex_core::protocol::{Fault, FaultKind};
use redismutex_core::text::{rounded, with_hint};
use socket2::SockAddr;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

const NO_RESP3: &str = "the server does not speak RESP3: waiters poll";
const NO_INFO_IN_SCRIPTS: &str = "scripts may not call INFO: after a failover or a restart a lock \
                                  may be granted twice, in spite of longest_lease, and so have two \
                                  holders";
const UNKNOWN_ENDPOINT: &str = "the cluster announces no endpoint for this node: set \
                                cluster-announce-hostname on it, or \
                                cluster-preferred-endpoint-type ip";
const NO_HANDSHAKE: &str = "the server accepted the connection but did not finish the handshake";
const MAY_BE_BLOCKED: &str = "Redis might be blocked or overloaded";

/// The server to connect to, or the source of its address.
#[derive(Clone)]
pub(crate) enum DialTarget {
    Server(Arc<ServerAddress>),
    Node(Arc<ServerAddress>, Arc<ClusterMembers>),
    Sentinel(Arc<SentinelClient>),
}

impl DialTarget {
    pub(crate) fn access(&self) -> &AccessConfig {
        match self {
            Self::Server(address) | Self::Node(address, _) => &address.access,
            Self::Sentinel(sentinels) => &sentinels.access,
        }
    }
}

impl fmt::Display for DialTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // The engine tells nodes apart by this text, and a seed with the same host and port
            // may be another server.
            Self::Node(address, _) if address.access.remap().is_some() => {
                write!(f, "{address} (before address_remap)")
            }
            Self::Server(address) | Self::Node(address, _) => address.fmt(f),
            Self::Sentinel(sentinels) => sentinels.fmt(f),
        }
    }
}

pub(super) type DialResult = Result<Arc<Connection>, Fault>;

/// The address to connect to, the login to use, and the server to expect there.
struct Destination<'a> {
    address: &'a ServerAddress,
    login: Login,
    identity: ExpectedServer<'a>,
}

async fn open(connector: &Connector, target: &DialTarget, options: &ConnectOptions) -> DialResult {
    let (address, identity) = match target {
        DialTarget::Server(address) => (address.clone(), ExpectedServer::Any),
        DialTarget::Node(address, members) => {
            (connector.remap(address).await?, ExpectedServer::Node(members))
        }
        DialTarget::Sentinel(sentinels) => {
            let (address, ids) = sentinels.primary(connector, options.lane).await?;
            (Arc::new(address), ExpectedServer::Primary(ids))
        }
    };
    if matches!(&address.endpoint, Endpoint::Tcp(HostPort { host, .. }) if host == "?") {
        return Err(unreachable(&address, UNKNOWN_ENDPOINT));
    }
    let mut peer = Destination { address: &address, login: address.access.login.clone(), identity };
    let opened = match &address.access.credentials {
        Some(fetcher) => {
            let mut logins = fetcher.logins(connector, options);
            loop {
                peer.login = logins.next(&address).await?;
                let opened = open_named(connector, &peer, options).await;
                if !opened.as_ref().is_err_and(Fault::is_refused_login) || !logins.on_refused() {
                    break opened;
                }
            }
        }
        None => open_named(connector, &peer, options).await,
    };
    match (target, &opened) {
        (DialTarget::Sentinel(sentinels), Ok(connection)) => {
            WatchedPrimary::attach(sentinels, connector, &address, connection);
        }
        (DialTarget::Node(_, members), Err(fault)) => members.on_failed_attempt(&address, fault),
        _ => {}
    }
    opened.map_err(|fault| match fault.kind {
        FaultKind::NotSent => peer.identity.with_origin(fault, &address),
        _ if fault.is_refused_login() => with_login_hint(fault, &address.access),
        _ => fault,
    })
}

/// Looks up the name of `peer`, and opens a connection to one of its addresses.
async fn open_named(
    connector: &Connector,
    peer: &Destination<'_>,
    options: &ConnectOptions,
) -> DialResult {
    let socket_addrs = connector.resolve(peer.address).await?;
    connector.on_looked_up();
    open_any(connector, &socket_addrs, peer, options).await
}

async fn open_any(
    connector: &Connector,
    socket_addrs: &[SockAddr],
    peer: &Destination<'_>,
    options: &ConnectOptions,
) -> DialResult {
    let mut refused: Option<Fault> = None;
    for socket_addr in socket_addrs {
        match open_at(connector, socket_addr, peer, options).await {
            Ok(connection) => return Ok(connection),
            // Keep the first error that a server sent, because it explains more than a failure to
            // connect.
            Err(fault) if refused.as_ref().is_none_or(|it| it.code.is_empty()) => {
                refused = Some(fault);
            }
            Err(_) => {}
        }
    }
    Err(refused.unwrap_or_else(|| unreachable(peer.address, "its name has no address")))
}

/// Opens a connection with the fullest handshake that the server accepts.
///
/// Some proxies close the connection when they get an unknown command, but a restarting server
/// closes it too. To tell them apart, a `HandshakeLevel` counts as refused only if the `Bare`
/// handshake has just succeeded on the same connection.
async fn open_at(
    connector: &Connector,
    socket_addr: &SockAddr,
    peer: &Destination<'_>,
    options: &ConnectOptions,
) -> DialResult {
    use HandshakeLevel::{Bare, Full, WithoutHello};
    let Destination { address, identity, .. } = peer;
    let mut attempts = [&[Full][..], &[Bare, Full], &[Bare, WithoutHello], &[Bare]].into_iter();
    let mut levels = attempts.next().unwrap_or_default();
    loop {
        let slow = identity.with_origin(Fault::not_sent("connecting took too long"), address);
        connector.set_step(&slow.message);
        let (connection, mut close_on_drop) =
            connector.connect(socket_addr, address, &options.inbox).await?;
        let step = with_hint(NO_HANDSHAKE, MAY_BE_BLOCKED);
        connector.set_stage(DialStage::Handshake(clock::now()), &step);
        let mut level = Full;
        let handshake = async {
            let mut shaken = Handshake::default();
            for next in levels {
                level = *next;
                let question = identity.question();
                shaken =
                    handshake::run(&connection, address, &peer.login, options, level, question)
                        .await?;
            }
            long_password::on_accepted(connector, &peer.login);
            connector.link.measured(shaken.round_trip);
            if shaken.scripts_lack_info {
                connector.warnings.once(NO_INFO_IN_SCRIPTS, address);
            }
            identity.verify(&connection, address, shaken.answer, &connector.warnings).await
        };
        let limit = connector.limits().reply_timeout;
        let outcome = connector.unless_silent(&connection, limit, handshake).await;
        let Err(fault) = outcome.unwrap_or_else(|| Err(silent(address, limit))) else {
            if !connection.takes_messages() {
                connector.warnings.once(NO_RESP3, address);
            }
            close_on_drop.0 = None;
            connection.opened();
            return Ok(connection);
        };
        let denial = long_password::denial(connector, socket_addr, address, &peer.login, &fault);
        if let Some(denial) = denial.await {
            return Err(denial.at(address));
        }
        // If the previous connection had RESP3, the server supports `Full`, so do not fall back.
        if options.takes_messages {
            return Err(fault.at(address));
        }
        let was_closed = connection.is_closed() && fault.kind == FaultKind::NotSent;
        levels = match attempts.next() {
            Some(next) if was_closed && level != Bare => next,
            _ => {
                let scheme = identity.tls_scheme();
                let fault = handshake::suggest_tls(fault, &connection, address, scheme);
                return Err(fault.at(address));
            }
        };
    }
}

/// The fault for a handshake without a reply. A frozen server is more common than a wrong scheme.
fn silent(address: &ServerAddress, limit: Duration) -> Fault {
    let message = format!("{NO_HANDSHAKE} within {}", rounded(limit));
    let fault = Fault::not_sent(message).timed_out().with_hint(MAY_BE_BLOCKED);
    if address.access.tls.is_none() {
        return fault;
    }
    fault
        .with_hint("on a slow link, raise reply_timeout")
        .with_hint("if this URL has never worked and the port has no TLS, write redis://")
}

#[cfg(test)]
mod tests;
