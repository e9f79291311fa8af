//! Shares of a lock: the permits of a semaphore, and the readers of a read-write lock. They use the
//! key and the queue of the mutex, which is the writer.

pub(crate) mod holders;

use crate::protocol::effect::LockKind;
use crate::protocol::flight;
use crate::protocol::lua::LuaFile;
use std::sync::Arc;

/// The size of the longest reply that a client reads. With a longer owner token, `inspect` and
/// a forced release would fail.
const LONGEST_TOKEN_BYTES: usize = 64 * 1024 * 1024;

pub(crate) const KIND: LockKind =
    LockKind { works_without_scripts: false, works_in_moving_slot: true };

pub(crate) static ACQUIRE: LuaFile = LuaFile::new(include_str!("acquire.lua"));
pub(crate) static ADOPT: LuaFile = LuaFile::new(include_str!("adopt.lua"));
pub(crate) static RELEASE: LuaFile = LuaFile::new(include_str!("release.lua"));
pub(crate) static RENEW: LuaFile = LuaFile::new(include_str!("renew.lua"));
pub(crate) static RESTORE: LuaFile = LuaFile::new(include_str!("restore.lua"));
pub(crate) static SHARE_ONLY: LuaFile = LuaFile::new(include_str!("share_only.lua"));
pub(crate) static SKIP_PAUSE: LuaFile = LuaFile::new(include_str!("skip_pause.lua"));

/// The beginning of a share's owner token, and of the lock key's value for several shares.
const TOKEN_PREFIX: &str = "~share:";
const GROUP_PREFIX: &str = "~group:";

/// The part of a lock that one acquisition takes. The owner token carries it to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// How many permits the acquisition takes.
    pub permits: u32,
    /// How many permits may be in use, these included.
    pub limit: u32,
}

impl Share {
    /// A read lock: any number of holders, but no mutex.
    pub const READER: Self = Self { permits: 1, limit: u32::MAX };

    /// The share in an owner token; `None` for a mutex.
    pub fn of_token(token: &str) -> Option<Self> {
        let mut fields = token.strip_prefix(TOKEN_PREFIX)?.splitn(3, ':');
        let permits = fields.next()?.parse().ok()?;
        let limit = fields.next()?.parse().ok()?;
        fields.next().map(|_| Self { permits, limit })
    }

    /// The owner token for this share. `unique` is what a mutex would use as its token.
    pub fn token(self, unique: &str) -> Arc<str> {
        format!("{TOKEN_PREFIX}{}:{}:{unique}", self.permits, self.limit).into()
    }

    /// Whether `token` has a prefix that scripts give a meaning, so that no user may choose it.
    pub fn is_reserved(token: &str) -> bool {
        Self::hold(token.as_bytes()) || flight::is_token(token)
    }

    /// Whether one or several shares hold a lock whose key has `value`.
    pub(crate) fn hold(value: &[u8]) -> bool {
        [TOKEN_PREFIX, GROUP_PREFIX].iter().any(|prefix| value.starts_with(prefix.as_bytes()))
    }
}

/// The settings that make an acquisition a share instead of a mutex.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareSettings {
    /// How many permits a semaphore has.
    pub limit: Option<u32>,
    /// How many of them the acquisition takes; 1 unless set.
    pub permits: Option<u32>,
    /// Whether the acquisition is a read lock.
    pub is_shared: bool,
}

impl ShareSettings {
    /// The share that these settings describe; `None` for a mutex.
    ///
    /// # Errors
    /// A message that names the values and the remedy.
    pub fn share(self) -> Result<Option<Share>, String> {
        let permits = self.permits.unwrap_or(1);
        match self.limit {
            Some(_) if self.is_shared => {
                Err("shared and limit contradict each other: a read lock \
                                              has no limit, so set only one of them"
                    .into())
            }
            None if permits != 1 => {
                Err(format!("permits ({permits}) needs a limit: set how many permits there are"))
            }
            None => Ok(self.is_shared.then_some(Share::READER)),
            Some(0) => Err("limit is 0, so nobody could hold the lock: set 1 or more".into()),
            Some(_) if permits == 0 => Err("permits is 0: take 1 or more".into()),
            Some(limit) if permits > limit => Err(format!(
                "permits ({permits}) is more than limit ({limit}), so the lock could never be \
                 granted: take fewer permits, or raise the limit"
            )),
            Some(limit) => Ok(Some(Share { permits, limit })),
        }
    }

    /// The owner token of an acquisition with these settings. `unique` is random or the user's
    /// choice. `giver` is the token of the lock that is adopted: a share stays the same share.
    ///
    /// # Errors
    /// A message for invalid settings, or for a token that is reserved or too long.
    pub fn token(self, unique: Arc<str>, giver: Option<&str>) -> Result<Arc<str>, String> {
        if unique.len() > LONGEST_TOKEN_BYTES {
            return Err(format!(
                "the owner token is {} bytes long, more than {LONGEST_TOKEN_BYTES}: use a short \
                 random one, such as a UUID",
                unique.len()
            ));
        }
        if Share::is_reserved(&unique) {
            return Err(format!(
                "an owner token must not begin with {TOKEN_PREFIX} or {GROUP_PREFIX} or {}: choose \
                 another",
                flight::TOKEN_PREFIX
            ));
        }
        let share = giver.and_then(Share::of_token).or(self.share()?);
        Ok(share.map_or_else(|| unique.clone(), |share| share.token(&unique)))
    }
}
