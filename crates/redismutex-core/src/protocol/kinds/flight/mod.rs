//! Single flight: one caller computes a result under the mutex, and all other callers read it.
//!
//! The computing caller holds an ordinary mutex. Only its acquire differs, which returns the stored
//! result if there is one. A prefix of the owner token selects that script.

use crate::protocol::lua::LuaFile;
use crate::protocol::{LockKind, Value};
use crate::{DEFAULT_BLOCK_TIME, LONGEST};
use std::sync::Arc;
use std::time::Duration;

pub(crate) const KIND: LockKind =
    LockKind { works_without_scripts: false, works_in_moving_slot: false };

pub(crate) static ACQUIRE: LuaFile = LuaFile::new(include_str!("acquire.lua"));
pub(crate) static ACQUIRE_SMALL: LuaFile = LuaFile::new(include_str!("acquire_small.lua"));
pub(crate) static STORE: LuaFile = LuaFile::new(include_str!("store.lua"));
pub(crate) static INVALIDATE: LuaFile = LuaFile::new(include_str!("invalidate.lua"));

/// How long an invalidation keeps a running computation from storing its result. Renewals do not
/// lengthen that record, so it must outlast any computation.
pub(crate) const INVALIDATION_RETENTION: Duration = Duration::from_hours(24);

/// The largest result. Results share a connection with lock requests, which they must not delay.
pub const MAX_RESULT_BYTES: usize = 1024 * 1024;
/// What a read reserves if it does not know its result, and has no room for the largest.
pub(crate) const SMALL_RESULT_BYTES: usize = 16 * 1024;

/// The beginning of the owner token of a caller that wants the result. The scripts repeat it.
pub(crate) const TOKEN_PREFIX: &str = "~flight:";

/// The owner token of a caller that wants the result. `unique` is what a mutex would use.
pub fn token(unique: &str) -> Arc<str> {
    format!("{TOKEN_PREFIX}{unique}").into()
}

/// Whether `token` belongs to a caller that wants the result.
pub fn is_token(token: &str) -> bool {
    token.starts_with(TOKEN_PREFIX)
}

/// The stored result, if the reply to an acquire carries one.
pub(crate) fn result_in(reply: &Value) -> Option<&[u8]> {
    let [tag, result] = reply.list()? else { return None };
    if *tag == Value::Int(0) { result.bytes() } else { None }
}

/// The length of the stored result, if `acquire_small.lua` has found it too large.
pub(crate) fn refused_length(reply: &Value) -> Option<usize> {
    let [Value::Int(0), Value::Int(length)] = reply.list()? else { return None };
    usize::try_from(*length).ok()
}

/// How long a caller waits unless `block_time` is set: for the lease of a caller that died, and
/// then for one computation.
pub fn default_block_time(expiry: Duration) -> Duration {
    expiry.saturating_add(DEFAULT_BLOCK_TIME).min(LONGEST)
}

/// Checks how long a result is to be kept.
///
/// # Errors
/// A message that names the limit.
pub fn check_ttl(ttl: Duration) -> Result<(), String> {
    if ttl > LONGEST { Err(format!("ttl ({ttl:?}) is longer than {LONGEST:?}")) } else { Ok(()) }
}
