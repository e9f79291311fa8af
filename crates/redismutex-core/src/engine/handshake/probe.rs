//! The handshake's questions that an ACL may deny. A denied command is not sent, because each
//! denial is an entry in `ACL LOG`, on which operators set alarms.

use super::command;
use super::replies::{field, sent, text};
use crate::engine::connection::Connection;
use crate::engine::reply::Reply;
use crate::engine::server_facts::Promotion;
use crate::protocol::failover::promotion::ages;
use crate::protocol::{Fault, Value};

const READ_ONLY: &str = "slave-read-only";
/// Returns 1 if this user may run the command in ARGV, and 0 if not. Redis 6 returns nil.
const IS_ALLOWED: &str = "if redis.acl_check_cmd then \
                          return redis.acl_check_cmd(unpack(ARGV)) and 1 or 0 end";

/// The ACL user of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum User {
    /// The connection has not logged in.
    Anonymous,
    /// It has logged in as `default`.
    Default,
    /// It has logged in with another name.
    Named,
}

/// Asks whether the server would accept writes as a replica. It travels with the handshake.
pub(super) struct ReadOnlyProbe(Probe);

impl ReadOnlyProbe {
    pub(super) fn send(connection: &impl Connection, user: User) -> Self {
        Self(Probe::send(connection, user, &["CONFIG", "GET", READ_ONLY]))
    }

    /// False if the setting cannot be read, as on managed servers.
    pub(super) async fn writes_as_replica(
        self,
        connection: &impl Connection,
    ) -> Result<bool, Fault> {
        let value = self.0.reply(connection).await?.and_then(|it| text(field(&it, READ_ONLY)?));
        Ok(value.as_deref() == Some("no"))
    }
}

/// Dates the server's promotion by the connections of its replicas.
pub(super) async fn promotion(
    connection: &impl Connection,
    user: User,
) -> Result<Promotion, Fault> {
    let probe = Probe::send(connection, user, &["CLIENT", "LIST", "TYPE", "replica"]);
    let Some(replicas) = probe.reply(connection).await?.as_ref().and_then(text) else {
        return Ok(Promotion::Undated);
    };
    Ok(Promotion::Before(ages(&replicas).max().unwrap_or_default()))
}

/// The question whether the user may run a command.
pub struct Permission {
    /// The reply to [`IS_ALLOWED`].
    reply: Reply,
    user: User,
}

impl Permission {
    /// `None` for a client without a login, which saves the round trip for the permission.
    pub fn ask(connection: &impl Connection, user: User, words: &[&str]) -> Option<Self> {
        let ask = || command(connection, &[&["EVAL", IS_ALLOWED, "0"], words].concat());
        (user != User::Anonymous).then(|| Self { reply: ask(), user })
    }

    /// Whether the user may run the command.
    ///
    /// # Errors
    /// The server is busy with a script.
    pub async fn granted(self) -> Result<bool, Fault> {
        let is_allowed = answer(self.reply).await?.as_ref().and_then(Value::int);
        // If the server cannot tell, only the default user is likely to be unrestricted.
        Ok(is_allowed.map_or(self.user == User::Default, |it| it == 1))
    }
}

/// The first request for a command that is sent only if the user may run it.
enum Probe {
    /// The reply to the command.
    Command(Reply),
    Permission(Permission, &'static [&'static str]),
}

impl Probe {
    fn send(connection: &impl Connection, user: User, words: &'static [&'static str]) -> Self {
        match Permission::ask(connection, user, words) {
            Some(permission) => Self::Permission(permission, words),
            None => Self::Command(command(connection, words)),
        }
    }

    /// `None` if the command is denied or fails.
    async fn reply(self, connection: &impl Connection) -> Result<Option<Value>, Fault> {
        match self {
            Self::Command(reply) => answer(reply).await,
            Self::Permission(permission, words) => match permission.granted().await? {
                true => answer(command(connection, words)).await,
                false => Ok(None),
            },
        }
    }
}

/// `None` for any error but BUSY, after which the handshake has to be repeated.
async fn answer(reply: Reply) -> Result<Option<Value>, Fault> {
    match sent(reply).await {
        Err(fault) if fault.is_blocked_by_script() => Err(fault),
        reply => Ok(reply.ok()),
    }
}
