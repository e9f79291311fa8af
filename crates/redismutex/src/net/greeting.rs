//! The handshake: log in, and find out which server this is and what it supports.

use super::address::{Address, Login, Place};
use super::connection::Connection;
use redismutex_core::engine::{Connection as _, Lane, Opening, Reply, ServerFacts, lock};
use redismutex_core::protocol::settling::{self, ERA, info_field};
use redismutex_core::protocol::{Fault, FaultKind, Script, Value};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Why a server was not good enough.
pub(super) enum Refused {
    /// It closed the connection after our first command.
    Closed(Fault),
    Fault(Fault),
}

impl From<Fault> for Refused {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

/// How much the handshake asks. Some proxies close the connection at a command that they do not
/// know; the next variant is for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandshakeLevel {
    /// Everything, over the newest protocol.
    Full,
    /// Without HELLO, for old servers.
    Plain,
    /// The login only. A replica is noticed when it refuses to write.
    Bare,
}

impl HandshakeLevel {
    pub(super) fn next(self) -> Option<Self> {
        match self {
            Self::Full => Some(Self::Plain),
            Self::Plain => Some(Self::Bare),
            Self::Bare => None,
        }
    }
}

/// Greets a server.
pub(super) async fn greet(
    connection: &Arc<Connection>,
    address: &Address,
    login: &Login,
    opening: &Opening,
    manner: HandshakeLevel,
) -> Result<(), Refused> {
    let is_plain = manner != HandshakeLevel::Full;
    let Introduced { role, is_standalone, refused } =
        introduce(connection, login, is_plain).await?;
    let database = address.access.database.to_string();
    let select = (address.access.database != 0).then(|| connection.command(&["SELECT", &database]));
    if manner == HandshakeLevel::Bare {
        let again = refused.is_some().then(|| connection.command(&["PING"]));
        if let Some(select) = select {
            sent(select).await?;
        }
        // A server with too many clients says so before it closes.
        let is_closed = match again {
            Some(again) => again.await.0.is_err_and(|fault| fault.code.is_empty()),
            None => false,
        };
        return if is_closed { Err(closed(refused).into()) } else { Ok(()) };
    }
    let server = connection.command(&["INFO", "server"]);
    let may_be_replica = address.access.is_in_cluster;
    let history = (!may_be_replica).then(|| {
        let commands: [&[&[u8]]; 3] =
            [&[b"INFO", b"replication"], &[b"GET", ERA], &[b"CONFIG", b"GET", b"slave-read-only"]];
        commands.map(|words| connection.command(words))
    });
    let asks_role = role.is_none() && !may_be_replica;
    let asked_role = asks_role.then(|| connection.command(&["ROLE"]));
    let may_batch = is_standalone && opening.lane == Lane::Callers;
    let client = may_batch.then(|| connection.command(&["CLIENT", "INFO"]));
    if opening.lane == Lane::Callers {
        // Loaded beforehand, a script costs no second request at its first use. Not being allowed
        // to is fine.
        for script in [Script::Acquire, Script::Renew, Script::Release] {
            connection.send_unread(&["SCRIPT", "LOAD", script.source()]);
        }
    }
    let mut subscriptions = Vec::new();
    if connection.takes_messages() {
        subscriptions.extend(opening.channels.iter().map(|channel| connection.subscribe(channel)));
    }
    if let Some(select) = select {
        sent(select).await?;
    }
    identify(connection, server, history).await?;
    let asked_role = match asked_role {
        Some(reply) => optional(sent(reply).await)?.and_then(|reply| text(reply.list()?.first()?)),
        None => None,
    };
    match role.or(asked_role).as_deref() {
        Some("sentinel") => {
            let remedy = "it is a Sentinel: write redis+sentinel://host/service in the URL";
            return Err(Fault::new(FaultKind::Misconfigured, remedy).into());
        }
        Some("master") | None => {}
        Some(_) if may_be_replica => {}
        Some(_) => return Err(Fault::of_server("READONLY it says that it is a replica").into()),
    }
    if let Some(client) = client {
        let client = sent(client).await.ok().and_then(|it| text(&it)).unwrap_or_default();
        lock(&connection.outgoing).takes_batches = is_direct(connection, &address.place, &client);
    }
    for subscription in subscriptions {
        // Refused by now: then its waiters poll.
        drop(sent(subscription).await);
    }
    match connection.is_closed() {
        true => Err(Refused::Closed(closed(refused))),
        false => Ok(()),
    }
}

/// Reads which run of the server this is, and whether it may have forgotten grants. `history`: the
/// replies to INFO replication, to GET of the era record and to CONFIG GET.
async fn identify(
    connection: &Connection,
    server: Reply,
    history: Option<[Reply; 3]>,
) -> Result<(), Fault> {
    let info =
        |reply| Ok::<_, Fault>(optional(reply)?.and_then(|it| text(&it)).unwrap_or_default());
    let server = info(sent(server).await)?;
    if let Some(run) = info_field(&server, "run_id:") {
        connection.server.get_or_init(|| run.to_owned());
    }
    let number = |name| info_field(&server, name)?.parse::<u64>().ok();
    let uptime = number("uptime_in_seconds:");
    let mut facts = ServerFacts { uptime: uptime.map(Duration::from_secs), ..Default::default() };
    if let Some([replication, era, read_only]) = history {
        let replication = info(sent(replication).await)?;
        let history = info_field(&replication, "master_replid:").unwrap_or_default();
        let era = sent(era).await;
        facts.is_loading = era.as_ref().is_err_and(|fault| &*fault.code == "LOADING");
        let era = if facts.is_loading { None } else { optional(era)? };
        let settles = match (era, number("server_time_usec:").zip(uptime)) {
            (Some(Value::Bytes(era)), Some((now_us, uptime))) => {
                settling::may_have_forgotten(&era, now_us, uptime, history)
            }
            // Without the server's clock only a script can tell whether the pause is over.
            (era, _) => matches!(era, Some(Value::Bytes(_))),
        };
        connection.settles.store(settles, Ordering::Release);
        // Managed servers refuse CONFIG in many words, and their replicas are read-only.
        let read_only = match sent(read_only).await {
            Err(fault) if &*fault.code == "BUSY" => return Err(fault),
            reply => reply.ok().and_then(|reply| field(&reply, "slave-read-only")),
        };
        facts.writes_as_replica = read_only.as_deref() == Some("no");
    }
    connection.facts.get_or_init(|| facts);
    Ok(())
}

/// The reply to a command that a server may lack; `None` if it does.
///
/// # Errors
/// A failure that may pass. It says nothing about the command, so the greeting has to be repeated.
fn optional(reply: Result<Value, Fault>) -> Result<Option<Value>, Fault> {
    let Err(fault) = reply else { return Ok(reply.ok()) };
    // The end of the greeting notices a closed connection. The other codes are about the key.
    let is_absent = fault.is_about_the_way()
        || matches!(&*fault.code, "" | "WRONGTYPE" | "MOVED" | "ASK" | "CLUSTERDOWN");
    match fault.kind {
        _ if is_absent => Ok(None),
        FaultKind::Nonsense => Err(Fault { kind: FaultKind::Refusing, ..fault }),
        _ => Err(fault),
    }
}

/// Whether the server's reply to CLIENT INFO describes our own socket, so that no proxy is in
/// between. A proxy that shards sends a script to the server of its first key: the other locks of a
/// batch would be taken on the wrong one.
fn is_direct(connection: &Connection, place: &Place, client: &str) -> bool {
    let seen = client.split(' ').find_map(|field| field.strip_prefix("addr=")?.rsplit_once(':'));
    seen.is_some_and(|(host, port)| match place {
        // Valkey 9 writes `[/path:0]:0`.
        Place::Unix(path) => {
            path.as_os_str() == host.trim_start_matches('[').trim_end_matches(":0]")
        }
        // Not the host: address translation changes it, and usually keeps the port.
        Place::Tcp(_) => rustix::net::getsockname(connection.socket())
            .and_then(SocketAddr::try_from)
            .is_ok_and(|own| port.parse() == Ok(own.port())),
    })
}

/// What an introduction brought to light.
#[derive(Default)]
pub(super) struct Introduced {
    /// What the server is, where it says so.
    pub(super) role: Option<String>,
    /// It says that it is Redis or Valkey, and not part of a cluster.
    is_standalone: bool,
    /// What it said against our first word.
    refused: Option<Fault>,
}

/// A server that has too many clients says so, and closes.
fn closed(refused: Option<Fault>) -> Fault {
    let why = refused.map(|fault| format!(" ({fault})")).unwrap_or_default();
    Fault::not_sent(format!("it closed the connection{why}"))
}

/// HELLO switches to RESP3, which allows messages on the same connection, and returns the role. If
/// it is refused, except for a wrong password, the login uses AUTH, and waiters poll.
pub(super) async fn introduce(
    connection: &Arc<Connection>,
    login: &Login,
    plainly: bool,
) -> Result<Introduced, Refused> {
    let auth = login.auth();
    let mut refused = None;
    if !plainly {
        let mut hello = vec!["HELLO", "3"];
        if let Some((user, password)) = auth {
            hello.extend(["AUTH", user.unwrap_or("default"), password]);
        }
        match connection.command(&hello).await.0 {
            Ok(reply) => {
                connection.takes_messages.store(true, Ordering::Release);
                let [role, server, mode] = ["role", "server", "mode"].map(|it| field(&reply, it));
                let is_standalone = matches!(server.as_deref(), Some("redis" | "valkey"))
                    && mode.as_deref() == Some("standalone");
                return Ok(Introduced { role, is_standalone, refused: None });
            }
            Err(fault) if matches!(fault.kind, FaultKind::Unknown | FaultKind::NotSent) => {
                return Err(Refused::Closed(Fault::not_sent(fault.message)));
            }
            Err(fault) if &*fault.code == "WRONGPASS" || fault.kind == FaultKind::Refusing => {
                return Err(fault.into());
            }
            Err(fault) => refused = Some(fault),
        }
    }
    let words = match auth {
        None => vec!["PING"],
        Some((None, password)) => vec!["AUTH", password],
        Some((Some(user), password)) => vec!["AUTH", user, password],
    };
    match sent(connection.command(&words)).await {
        Ok(_) => Ok(Introduced { refused, ..Introduced::default() }),
        Err(fault) if fault.kind == FaultKind::NotSent => {
            Err(Refused::Closed(closed(refused.or(Some(fault)))))
        }
        // Not allowed to PING, or not known: that was only to see a reply.
        Err(fault) if auth.is_none() && &*fault.code != "NOAUTH" => {
            Ok(Introduced { refused: Some(fault), ..Introduced::default() })
        }
        Err(fault) => Err(fault.into()),
    }
}

/// The reply to HELLO is a map.
fn field(reply: &Value, name: &str) -> Option<String> {
    let pairs = reply.list()?.chunks_exact(2);
    pairs.filter(|pair| pair[0].bytes() == Some(name.as_bytes())).find_map(|pair| text(&pair[1]))
}

fn text(value: &Value) -> Option<String> {
    Some(String::from_utf8_lossy(value.bytes()?).into_owned())
}

/// Nothing that is said in the greeting has to be undone, so silence means that nothing was sent.
async fn sent(reply: Reply) -> Result<Value, Fault> {
    reply.await.0.map_err(|fault| match fault.kind {
        FaultKind::Unknown => Fault::not_sent(fault.message),
        _ => fault,
    })
}
