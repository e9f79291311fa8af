//! Finds out whether a server would accept writes as a replica, without a command that the ACL
//! denies: each denial is an entry in `ACL LOG`, on which operators set alarms.

use super::handshake::{field, sent, text};
use crate::net::config::Login;
use crate::net::connection::Connection;
use redismutex_core::engine::Reply;
use redismutex_core::protocol::{Fault, Value};

const SETTING: &str = "slave-read-only";
const CONFIG_GET: [&str; 3] = ["CONFIG", "GET", SETTING];
/// Returns 1 if this user may run the command in ARGV, and 0 if not. Redis 6 returns nil.
const IS_ALLOWED: &str = "if redis.acl_check_cmd then \
                          return redis.acl_check_cmd(ARGV[1], ARGV[2], ARGV[3]) and 1 or 0 end";

/// The first request of the probe, which travels with the rest of the handshake.
pub(super) enum ReadOnlyProbe {
    /// The reply to `CONFIG GET`. A client without a login saves the round trip for the permission.
    Setting(Reply),
    /// The reply to [`IS_ALLOWED`].
    Permission { reply: Reply, is_default_user: bool },
}

impl ReadOnlyProbe {
    pub(super) fn send(connection: &Connection, login: &Login) -> Self {
        let Some((user, _)) = login.auth() else {
            return Self::Setting(connection.command(&CONFIG_GET));
        };
        Self::Permission {
            reply: connection.command(&[["EVAL", IS_ALLOWED, "0"], CONFIG_GET].concat()),
            is_default_user: user.is_none_or(|user| user == "default"),
        }
    }

    /// False if the setting cannot be read, as on managed servers.
    pub(super) async fn writes_as_replica(self, connection: &Connection) -> Result<bool, Fault> {
        let setting = match self {
            Self::Setting(reply) => reply,
            Self::Permission { reply, is_default_user } => {
                let is_allowed = answer(reply).await?.as_ref().and_then(Value::int);
                // If the server cannot tell, only the default user is likely to be unrestricted.
                if !is_allowed.map_or(is_default_user, |it| it == 1) {
                    return Ok(false);
                }
                connection.command(&CONFIG_GET)
            }
        };
        let value = answer(setting).await?.and_then(|reply| text(field(&reply, SETTING)?));
        Ok(value.as_deref() == Some("no"))
    }
}

/// `None` for any error but BUSY, after which the handshake has to be repeated.
async fn answer(reply: Reply) -> Result<Option<Value>, Fault> {
    match sent(reply).await {
        Err(fault) if &*fault.code == "BUSY" => Err(fault),
        reply => Ok(reply.ok()),
    }
}
