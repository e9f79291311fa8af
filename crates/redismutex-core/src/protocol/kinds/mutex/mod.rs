//! The exclusive lock: a string key that holds the owner token, with a queue beside it.

pub(crate) mod reply;

use crate::Fence;
use crate::protocol::effect::LockKind;
use crate::protocol::lua::LuaFile;
use std::sync::Arc;

pub(crate) const KIND: LockKind =
    LockKind { works_without_scripts: true, works_in_moving_slot: true };
/// The kind of a confirmation and of a reclaim, which are of no use without the grant record.
pub(crate) const KIND_WITH_RECORD: LockKind =
    LockKind { works_without_scripts: false, works_in_moving_slot: false };

pub(crate) static ACQUIRE: LuaFile = LuaFile::new(include_str!("acquire.lua"));
pub(crate) static ACQUIRE_BATCH: LuaFile = LuaFile::new(include_str!("acquire_batch.lua"));
pub(crate) static ADOPT: LuaFile = LuaFile::new(include_str!("adopt.lua"));
pub(crate) static CONFIRM: LuaFile = LuaFile::new(include_str!("confirm.lua"));
pub(crate) static EXTEND: LuaFile = LuaFile::new(include_str!("extend.lua"));
pub(crate) static INSPECT: LuaFile = LuaFile::new(include_str!("inspect.lua"));
pub(crate) static LOCK_ONLY: LuaFile = LuaFile::new(include_str!("lock_only.lua"));
pub(crate) static SKIP_PAUSE: LuaFile = LuaFile::new(include_str!("skip_pause.lua"));
pub(crate) static RECLAIM: LuaFile = LuaFile::new(include_str!("reclaim.lua"));
pub(crate) static RELEASE: LuaFile = LuaFile::new(include_str!("release.lua"));
pub(crate) static RENEW: LuaFile = LuaFile::new(include_str!("renew.lua"));
pub(crate) static RELEASE_BATCH: LuaFile = LuaFile::new(include_str!("release_batch.lua"));
pub(crate) static RENEW_BATCH: LuaFile = LuaFile::new(include_str!("renew_batch.lua"));

/// The owner token of the stand-in for the grant with `fence`. It is not the lost token, because a
/// key that shows a token must have been held without a gap.
pub(crate) fn stand_in_token(fence: Fence) -> Arc<str> {
    format!("~stand-in:{}", fence.0).into()
}
