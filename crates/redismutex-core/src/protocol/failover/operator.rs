//! The commands with which an operator reads and changes the failover pause.

use super::{EraScope, PauseLength, ReplicaConfirmation, check_era, script};
use crate::protocol::arg::{RawCommand, millis, words};
use crate::protocol::lua::{Gate, LuaFile};
use crate::protocol::{Value, era_of};
use std::time::Duration;

static PREVIEW: LuaFile = LuaFile::new(include_str!("preview.lua"));
static AMEND: LuaFile = LuaFile::new(include_str!("amend.lua"));

/// An era record as it is stored, which may be from before a failover.
#[derive(Clone, Debug)]
pub(crate) struct StoredEra {
    pub(crate) history: String,
    pub(crate) longest: Duration,
}

impl StoredEra {
    pub(crate) fn command(slot: u16) -> RawCommand {
        words(&[b"GET", &era_of(slot)])
    }

    pub(crate) fn parse(reply: &Value) -> Option<Self> {
        let mut fields = std::str::from_utf8(reply.bytes()?).ok()?.split(' ');
        let history = fields.next()?.into();
        Some(Self { history, longest: Duration::from_millis(fields.nth(2)?.parse().ok()?) })
    }
}

/// A change that an operator makes to an era record.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Amendment<'a> {
    EndPause,
    SetLength(PauseLength<'a>),
}

/// The command that replies as [`check_era`] would for a new client, and changes nothing.
pub(crate) fn preview(
    slot: u16,
    length: PauseLength<'_>,
    confirmed: ReplicaConfirmation<'_>,
    scope: EraScope<'_>,
) -> RawCommand {
    let mut command = check_era(&era_of(slot), length, "", confirmed, scope);
    command[1] = PREVIEW.source(Gate::Off).into();
    command
}

/// The command that amends the record of `slot`, if the replication id is still `history`.
/// `is_home` is whether the record describes the whole server.
pub(crate) fn amend(slot: u16, is_home: bool, history: &str, change: Amendment<'_>) -> RawCommand {
    let (longest, client) = match change {
        Amendment::EndPause => (Vec::new(), ""),
        Amendment::SetLength(length) => (millis(length.longest), length.client),
    };
    let scope = if is_home { "server" } else { "slot" };
    let args = vec![history.into(), scope.into(), longest, client.into()];
    script("EVAL", AMEND.source(Gate::Off), &[&era_of(slot)], args)
}

/// Turns each EVAL after the first into EVALSHA. All `commands` must run the same script.
pub(crate) fn send_source_once(commands: &mut [RawCommand]) {
    let Some((first, others)) = commands.split_first_mut() else { return };
    let digest = sha1_smol::Sha1::from(&first[1]).digest().to_string();
    for command in others {
        command[0] = b"EVALSHA".into();
        command[1] = digest.as_bytes().into();
    }
}
