//! Tells a password that is too long from an outage. Before a login, Redis and Valkey close the
//! connection at a long argument, often before the client has read their error.

use super::{Connector, handshake};
use crate::net::config::{Login, ServerAddress};
use redismutex_core::engine::handshake::replies::sent;
use redismutex_core::protocol::{Fault, FaultKind};
use socket2::SockAddr;
use std::sync::Arc;

const MAX_PASSWORD_BYTES: usize = 16 * 1024;
const TOO_LONG: &str = "the password is longer than 16 KiB, and the server closes the connection \
                        at it; hint: check where the password comes from";

/// Takes a login that has worked. Some services accept long tokens, and their outages stay outages.
pub(crate) fn on_accepted(connector: &Connector, login: &Login) {
    if is_long(login) {
        connector.link.set_takes_long_passwords();
    }
}

/// The denial to report instead of `fault`, if the length of the password has caused that.
pub(crate) async fn denial(
    connector: &Connector,
    socket_addr: &SockAddr,
    address: &ServerAddress,
    login: &Login,
    fault: &Fault,
) -> Option<Fault> {
    if !is_long(login) || connector.link.takes_long_passwords() || !is_close(fault) {
        return None;
    }
    let (connection, _open) =
        connector.connect(socket_addr, address, &Arc::default()).await.ok()?;
    let closes_at_login = async {
        let answers = match sent(connection.command(&["PING"])).await {
            Ok(_) => true,
            // A proxy whose server is down sends other errors.
            Err(refusal) => refusal.kind == FaultKind::Denied,
        };
        if !answers {
            return false;
        }
        // The login is repeated, because the server may have come back since `fault`.
        handshake::authenticate(&connection, login, true).await.is_err_and(|it| is_close(&it))
    };
    let limit = connector.limits().reply_timeout;
    let is_too_long = connector.unless_silent(&connection, limit, closes_at_login).await?;
    // The code makes every caller treat it like any other wrong password.
    is_too_long
        .then(|| Fault { code: "WRONGPASS".into(), ..Fault::new(FaultKind::Denied, TOO_LONG) })
}

fn is_long(login: &Login) -> bool {
    login.password.as_ref().is_some_and(|password| password.len() > MAX_PASSWORD_BYTES)
}

fn is_close(fault: &Fault) -> bool {
    fault.is_silence() && !fault.is_timeout()
}
