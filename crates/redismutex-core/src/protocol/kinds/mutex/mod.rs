//! The exclusive lock: a string key that holds the owner token, with a queue beside it.

pub(crate) mod reply;

use crate::protocol::arg::{Arg, Args, FENCE_RETENTION};
use crate::protocol::effect::Kind;
use crate::protocol::lua::LuaFile;
use std::time::Duration;

pub(crate) const KIND: Kind = Kind { has_plain_fallback: true, restore_ends_pause: true };

pub(crate) static ACQUIRE: LuaFile = LuaFile::new(include_str!("acquire.lua"));
pub(crate) static ACQUIRE_BATCH: LuaFile = LuaFile::new(include_str!("acquire_batch.lua"));
pub(crate) static ADOPT: LuaFile = LuaFile::new(include_str!("adopt.lua"));
pub(crate) static EXTEND: LuaFile = LuaFile::new(include_str!("extend.lua"));
pub(crate) static INSPECT: LuaFile = LuaFile::new(include_str!("inspect.lua"));
pub(crate) static LOCK_ONLY: LuaFile = LuaFile::new(include_str!("lock_only.lua"));
pub(crate) static RELEASE: LuaFile = LuaFile::new(include_str!("release.lua"));
pub(crate) static RENEW: LuaFile = LuaFile::new(include_str!("renew.lua"));

/// ARGV of `acquire.lua`, or of `adopt.lua` with a `giver`. Trailing defaults are left out.
pub(crate) fn acquire_args<'a>(
    token: &'a str,
    expiry: Duration,
    label: &'a str,
    entry: Option<&'a [u8]>,
    window: Duration,
    ticket: u64,
    giver: Option<&'a str>,
) -> Args<'a> {
    let (fifth, count) = match (giver, entry) {
        (Some(giver), _) => (giver.as_bytes(), 5),
        (None, Some(entry)) if window.is_zero() && ticket == 0 => (entry, 5),
        (None, Some(entry)) => (entry, 7),
        (None, None) => (&b""[..], 4),
    };
    let all = [
        Arg::Bytes(token.as_bytes()),
        Arg::Millis(expiry),
        Arg::Owner { token, label },
        Arg::Millis(expiry + FENCE_RETENTION),
        Arg::Bytes(fifth),
        Arg::Millis(window),
        Arg::Number(ticket),
    ];
    Args::new(&all[..count])
}

/// ARGV of `renew.lua` and `extend.lua`.
pub(crate) fn lease_args(token: &str, expiry: Duration) -> Args<'_> {
    let retention = Arg::Millis(expiry + FENCE_RETENTION);
    Args::new(&[Arg::Bytes(token.as_bytes()), Arg::Millis(expiry), retention])
}

pub(crate) fn release_args<'a>(token: &'a str, entry: Option<&'a [u8]>) -> Args<'a> {
    let token = Arg::Bytes(token.as_bytes());
    match entry {
        Some(entry) => Args::new(&[token, Arg::Bytes(entry)]),
        None => Args::new(&[token]),
    }
}

pub(crate) fn lock_only_args<'a>(
    verb: &'a str,
    token: &'a str,
    expiry: Duration,
    giver: &'a str,
) -> Args<'a> {
    let [verb, token, giver] = [verb, token, giver].map(|text| Arg::Bytes(text.as_bytes()));
    Args::new(&[verb, token, Arg::Millis(expiry), giver])
}
