//! How a client of a single server asks `check_era.lua` for the short pause.

use super::info_field;
use crate::Fence;
use crate::protocol::LockKeys;
use std::sync::Arc;
use std::time::Duration;

/// The pause after a restart with data: the time in which holders can report a lost write.
pub const SHORT_PAUSE: Duration = Duration::from_secs(3);

/// The pause that a client accepts after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AcceptedPause {
    Short,
    /// The short pause only if another client has begun it. This client's connection outlasted the
    /// server's start, so holders may not know of the restart either.
    ShortIfBegun,
    Full,
}

/// A grant or an extension that the server must still have, unless it has lost data.
#[derive(Debug)]
pub(crate) struct PastWrite {
    pub(crate) keys: Arc<LockKeys>,
    pub(crate) token: Arc<str>,
    pub(crate) fence: Option<Fence>,
    /// Whether the grant record cannot have expired yet.
    pub(crate) has_record: bool,
    /// The least time that an extension has left the lock; zero without one.
    pub(crate) left: Duration,
    /// The same moment in ms of the server's time, if the extension has reported that time.
    pub(crate) server_end_ms: Option<u64>,
}

/// What a client of a single server tells `short_pause.lua`.
#[derive(Debug)]
pub struct ShortPauseRequest {
    pub(crate) accepted: AcceptedPause,
    /// Whether a missing era record is to begin no pause.
    pub(crate) only_if_recorded: bool,
    pub(crate) writes: Vec<PastWrite>,
}

impl ShortPauseRequest {
    /// The request of a client with the default settings that has never had a lock.
    pub const OF_NEW_CLIENT: Self =
        Self { accepted: AcceptedPause::Short, only_if_recorded: false, writes: Vec::new() };
}

/// Whether the reply to `INFO persistence` shows that the server may have started with data.
pub fn has_loaded_data(persistence: &str) -> bool {
    ["rdb_last_load_keys_loaded:", "rdb_last_load_keys_expired:", "aof_base_size:"]
        .iter()
        .any(|name| info_field(persistence, name).is_some_and(|number| number != "0"))
}
