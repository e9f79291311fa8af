//! The commands with which an operator reads and changes the failover pause.

use super::{PauseLength, script};
use crate::protocol::arg::{RawCommand, millis, words};
use crate::protocol::era_of;
use crate::protocol::lua::{Gate, LuaFile};

static AMEND: LuaFile = LuaFile::new(include_str!("amend.lua"));

/// The command that reads the era record of `slot`.
pub(crate) fn get_record(slot: u16) -> RawCommand {
    words(&[b"GET", &era_of(slot)])
}

/// A change that an operator makes to an era record.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Amendment<'a> {
    EndPause,
    SetLength(PauseLength<'a>),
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
