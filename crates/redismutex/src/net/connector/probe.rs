//! The handshake's questions that an ACL may deny. A denied command is not sent, because each
//! denial is an entry in `ACL LOG`, on which operators set alarms.

use super::replies::{field, sent, text};
use crate::net::config::Login;
use crate::net::connection::Connection;
use redismutex_core::engine::{Promotion, Reply};
use redismutex_core::protocol::failover::promotion::ages;
use redismutex_core::protocol::{Fault, Value};

const READ_ONLY: &str = "slave-read-only";
/// Returns 1 if this user may run the command in ARGV, and 0 if not. Redis 6 returns nil.
const IS_ALLOWED: &str = "if redis.acl_check_cmd then \
                          return redis.acl_check_cmd(unpack(ARGV)) and 1 or 0 end";

/// Asks whether the server would accept writes as a replica. It travels with the handshake.
pub(super) struct ReadOnlyProbe(Probe);

impl ReadOnlyProbe {
    pub(super) fn send(connection: &Connection, login: &Login) -> Self {
        Self(Probe::send(connection, login, &["CONFIG", "GET", READ_ONLY]))
    }

    /// False if the setting cannot be read, as on managed servers.
    pub(super) async fn writes_as_replica(self, connection: &Connection) -> Result<bool, Fault> {
        let value = self.0.reply(connection).await?.and_then(|it| text(field(&it, READ_ONLY)?));
        Ok(value.as_deref() == Some("no"))
    }
}

/// Dates the server's promotion by the connections of its replicas.
pub(super) async fn promotion(connection: &Connection, login: &Login) -> Result<Promotion, Fault> {
    let probe = Probe::send(connection, login, &["CLIENT", "LIST", "TYPE", "replica"]);
    let Some(replicas) = probe.reply(connection).await?.as_ref().and_then(text) else {
        return Ok(Promotion::Undated);
    };
    Ok(Promotion::Before(ages(&replicas).max().unwrap_or_default()))
}

/// The first request for a command that is sent only if the user may run it.
enum Probe {
    /// The reply to the command. A client without a login saves the round trip for the permission.
    Command(Reply),
    /// The reply to [`IS_ALLOWED`].
    Permission { reply: Reply, command: &'static [&'static str], is_default_user: bool },
}

impl Probe {
    fn send(connection: &Connection, login: &Login, command: &'static [&'static str]) -> Self {
        let Some((user, _)) = login.auth() else {
            return Self::Command(connection.command(command));
        };
        Self::Permission {
            reply: connection.command(&[&["EVAL", IS_ALLOWED, "0"], command].concat()),
            command,
            is_default_user: user.is_none_or(|user| user == "default"),
        }
    }

    /// `None` if the command is denied or fails.
    async fn reply(self, connection: &Connection) -> Result<Option<Value>, Fault> {
        match self {
            Self::Command(reply) => answer(reply).await,
            Self::Permission { reply, command, is_default_user } => {
                let is_allowed = answer(reply).await?.as_ref().and_then(Value::int);
                // If the server cannot tell, only the default user is likely to be unrestricted.
                match is_allowed.map_or(is_default_user, |it| it == 1) {
                    true => answer(connection.command(command)).await,
                    false => Ok(None),
                }
            }
        }
    }
}

/// `None` for any error but BUSY, after which the handshake has to be repeated.
async fn answer(reply: Reply) -> Result<Option<Value>, Fault> {
    match sent(reply).await {
        Err(fault) if &*fault.code == "BUSY" => Err(fault),
        reply => Ok(reply.ok()),
    }
}
