//! The call of `restore.lua`, by which a valid holder sets its lock again.

use super::script;
use crate::Fence;
use crate::protocol::arg::{Arg, RawCommand, words};
use crate::protocol::kinds::share::{self, Share};
use crate::protocol::lua::{Gate, LuaFile};
use crate::protocol::{LockKeys, Request};
use std::time::Duration;

static RESTORE: LuaFile = LuaFile::new(include_str!("restore.lua"));

/// The grant of a valid holder.
#[derive(Clone, Copy, Debug)]
pub struct Grant<'a> {
    /// The lock.
    pub keys: &'a LockKeys,
    /// The holder's owner token.
    pub token: &'a str,
    /// The holder's label.
    pub label: &'a str,
    /// The fencing token.
    pub fence: Fence,
    /// Whether another client may have released the lock by its owner token.
    pub is_bare: bool,
}

/// A server's part in deciding who holds the lock that is being restored.
#[derive(Clone, Copy, Debug)]
pub enum Vote {
    /// The server decides alone.
    Sole,
    /// The server is part of a quorum, and may lack a lock that the others have.
    OneOfSeveral,
    /// The server lacked the lock, but a majority has renewed the lease since. So the lock was not
    /// released, and may be set again.
    Owed,
    /// The server decides alone, but the lock may have been granted during a pause. So the holder
    /// may not be the only one, and its restore does not end the pause for the lock.
    Unchecked,
}

/// The command that restores a valid holder's lock on a server that may have forgotten it.
/// `history` must come from `check_era.lua` on the same connection, before the holder's validity
/// was checked. The reply is that of a renewal.
///
/// The command is EVALSHA, because all holders send it at once after a failover; EVAL if `in_full`.
pub fn restore(
    era: &[u8],
    grant: Grant<'_>,
    expiry: Duration,
    history: &str,
    vote: Vote,
    in_full: bool,
) -> RawCommand {
    let Grant { keys, token, label, fence, is_bare } = grant;
    let names = [keys.lock.as_bytes(), keys.queue(), keys.seen(), keys.grant(), era, keys.shown()];
    let args = [
        Arg::text(token),
        Arg::Millis(expiry),
        Arg::Owner { token, label },
        // The record of the restore must outlast the pause, whatever the setting.
        Arg::Millis(expiry + keys.fence_retention.max(crate::DEFAULT_FENCE_RETENTION)),
        Arg::Number(fence.0),
        Arg::text(history),
        Arg::text(match vote {
            Vote::Sole => "0",
            Vote::OneOfSeveral => "1",
            Vote::Owed => "2",
            Vote::Unchecked => "3",
        }),
    ];
    let bare = is_bare.then_some(Arg::text("bare"));
    let args = args.iter().chain(&bare).map(Arg::to_bytes).collect();
    let (file, names) = match Share::of_token(token) {
        Some(_) => (&share::RESTORE, [&names[..], &keys.of_group()].concat()),
        None => (&RESTORE, names.to_vec()),
    };
    match in_full {
        true => script("EVAL", file.source(Gate::Off), &names, args),
        false => script("EVALSHA", file.digest(Gate::Off), &names, args),
    }
}

/// The digest of the script with which [`restore`] restores the lock of `request`.
pub(crate) fn restore_digest(request: &Request) -> &'static str {
    if request.is_for_share() { &share::RESTORE } else { &RESTORE }.digest(Gate::Off)
}

/// SCRIPT LOAD for the script of [`restore`].
pub fn load() -> RawCommand {
    words(&[b"SCRIPT", b"LOAD", RESTORE.source(Gate::Off).as_bytes()])
}
