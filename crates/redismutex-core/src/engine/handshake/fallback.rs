//! Asks whether a client that has fallen back to plain commands has to keep to them.
//!
//! The handshake asks once for all requests. Otherwise each renewal would send the refused scripts
//! in full, and on a slow link all of them could time out before any had reached the fallback.

use super::command;
use super::replies::sent;
use crate::engine::connection::Connection;
use crate::engine::reply::Reply;
use crate::protocol::Fault;
use crate::protocol::plain::RawCommand;

/// The replies to a script and to a release. Both travel with the handshake.
pub(super) struct FallbackQuery {
    script: Reply,
    release: Reply,
}

impl FallbackQuery {
    pub(super) fn send(connection: &impl Connection, release: &RawCommand) -> Self {
        Self {
            script: command(connection, &["EVAL", "return 1", "0"]),
            release: command(connection, release),
        }
    }

    /// Whether the server refuses the script, and allows the release.
    pub(super) async fn judge(self) -> Result<bool, Fault> {
        let refuses_scripts = is_refused(self.script).await?;
        let refuses_release = is_refused(self.release).await?;
        Ok(refuses_scripts && !refuses_release)
    }
}

/// A server checks a command's name and the ACL first, so LOADING or MOVED means it is allowed.
async fn is_refused(reply: Reply) -> Result<bool, Fault> {
    match sent(reply).await {
        Ok(_) => Ok(false),
        Err(fault) if fault.is_silence() => Err(fault),
        Err(fault) => Ok(fault.is_command_refusal()),
    }
}
