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

/// Loads the scripts that the server lacks. This happens when `SCRIPT EXISTS` replies, so it adds
/// no round trip to the handshake.
pub(super) struct ScriptsProbe(Option<Permission>);

impl ScriptsProbe {
    pub(super) fn send(connection: &Connection, login: &Login) -> Self {
        let permission = Permission::ask(connection, login, &["SCRIPT", "EXISTS", "digest"]);
        if permission.is_none() {
            connection.load_missing_scripts();
        }
        Self(permission)
    }

    /// Loads all scripts if the user may not ask which ones are missing.
    pub(super) async fn load_missing(self, connection: &Connection) -> Result<(), Fault> {
        let Some(permission) = self.0 else { return Ok(()) };
        match permission.granted().await? {
            true => connection.load_missing_scripts(),
            false => connection.load_scripts(None),
        }
        Ok(())
    }
}

/// The question whether the user may run a command.
struct Permission {
    /// The reply to [`IS_ALLOWED`].
    reply: Reply,
    is_default_user: bool,
}

impl Permission {
    /// `None` for a client without a login, which saves the round trip for the permission.
    fn ask(connection: &Connection, login: &Login, command: &[&str]) -> Option<Self> {
        let (user, _) = login.auth()?;
        Some(Self {
            reply: connection.command(&[&["EVAL", IS_ALLOWED, "0"], command].concat()),
            is_default_user: user.is_none_or(|user| user == "default"),
        })
    }

    async fn granted(self) -> Result<bool, Fault> {
        let is_allowed = answer(self.reply).await?.as_ref().and_then(Value::int);
        // If the server cannot tell, only the default user is likely to be unrestricted.
        Ok(is_allowed.map_or(self.is_default_user, |it| it == 1))
    }
}

/// The first request for a command that is sent only if the user may run it.
enum Probe {
    /// The reply to the command.
    Command(Reply),
    Permission(Permission, &'static [&'static str]),
}

impl Probe {
    fn send(connection: &Connection, login: &Login, command: &'static [&'static str]) -> Self {
        match Permission::ask(connection, login, command) {
            Some(permission) => Self::Permission(permission, command),
            None => Self::Command(connection.command(command)),
        }
    }

    /// `None` if the command is denied or fails.
    async fn reply(self, connection: &Connection) -> Result<Option<Value>, Fault> {
        match self {
            Self::Command(reply) => answer(reply).await,
            Self::Permission(permission, command) => match permission.granted().await? {
                true => answer(connection.command(command)).await,
                false => Ok(None),
            },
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
