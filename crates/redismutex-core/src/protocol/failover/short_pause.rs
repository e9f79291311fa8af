//! The arguments with which a client of a single server asks `check_era.lua` for the short pause.

use super::info_field;
use crate::Fence;
use crate::protocol::LockKeys;
use crate::protocol::arg::{RawCommand, words};
use std::cmp::Reverse;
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
    Whole,
}

/// A grant or an extension that the server must still have, unless it has lost data.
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

/// The arguments that follow those of [`check_era`](super::check_era). With `needs_record`, a
/// missing era record begins no pause.
pub(crate) fn args(
    accepted: AcceptedPause,
    needs_record: bool,
    mut writes: Vec<PastWrite>,
) -> RawCommand {
    let accepted = match accepted {
        AcceptedPause::Short => "short",
        AcceptedPause::ShortIfBegun => "untold",
        AcceptedPause::Whole => "whole",
    };
    let mut args = vec![accepted.into(), if needs_record { "recorded" } else { "" }.into()];
    writes.sort_by_key(|write| Reverse(write.fence));
    for PastWrite { keys, token, fence, has_record, left, server_end_ms } in writes {
        let fence = fence.map_or(0, |it| it.0).to_string();
        let left = match server_end_ms {
            Some(end) => format!("{}@{end}", left.as_millis()),
            None => left.as_millis().to_string(),
        };
        let [shares, _] = keys.of_group();
        let has_record = if has_record { "1" } else { "" };
        args.extend(words(&[keys.grant(), fence.as_bytes(), has_record.as_bytes()]));
        args.extend(words(&[keys.lock.as_bytes(), shares, token.as_bytes(), left.as_bytes()]));
    }
    args
}

/// Whether the reply to `INFO persistence` shows that the server may have started with data.
pub fn has_loaded_data(persistence: &str) -> bool {
    ["rdb_last_load_keys_loaded:", "rdb_last_load_keys_expired:", "aof_base_size:"]
        .iter()
        .any(|name| info_field(persistence, name).is_some_and(|number| number != "0"))
}
