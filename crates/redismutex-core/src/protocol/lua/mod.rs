//! Assembles a script from its file and the shared parts that the file includes.
//!
//! A server runs a script from its first line at every call, and allocates a closure for each
//! function definition it passes. So shared code is pasted into the branch that needs it.
//!
//! Scripts run in Lua 5.1 and 5.4, and pass only strings to commands: Redis 7.2.0 to 7.2.4 format
//! the number 100000000 as `1e+8`, which no command accepts as an integer.

use crate::DEFAULT_FENCE_RETENTION;
use std::sync::OnceLock;

/// A line with this prefix is replaced by the named file.
const INCLUDE: &str = "--#include ";

/// Replaces `$QUEUE_ENTRY`: the Lua pattern for the fields before the token in a queue entry.
/// Captures the expiry, the fence retention, the token length, the channel and the waiter id.
const QUEUE_ENTRY: &str = "^(%d+) (%d+) (%d+) (%S+) (%d+) ";

/// Replaces `$GRANT_RECORD`: the Lua pattern for the fields before the token in a grant record.
/// Captures the fence and the token length.
const GRANT_RECORD: &str = "^(%d+) (%d+) ";

/// The failover check that a script makes before it grants a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Gate {
    /// No check, because the server cannot have forgotten grants, or the user may not read its era
    /// record (the key that stores the failover pause).
    Off,
    /// The script reads the failover pause from the server's era record.
    Server,
    /// The script reads the failover pause from the era record of the lock's cluster slot.
    Slot,
}

/// A script file, assembled and hashed on first use.
pub(crate) struct LuaFile {
    pub(super) text: &'static str,
    /// Source and SHA-1 digest, without and with `gate.lua`.
    assembled: [OnceLock<(String, String)>; 2],
}

impl LuaFile {
    pub(super) const fn new(text: &'static str) -> Self {
        Self { text, assembled: [OnceLock::new(), OnceLock::new()] }
    }

    pub(super) fn source(&self, gate: Gate) -> &str {
        &self.assembled(gate).0
    }

    pub(super) fn digest(&self, gate: Gate) -> &str {
        &self.assembled(gate).1
    }

    fn assembled(&self, gate: Gate) -> &(String, String) {
        self.assembled[usize::from(gate != Gate::Off)].get_or_init(|| {
            let source = expand_includes(self.text, gate)
                .replace("$QUEUE_ENTRY", QUEUE_ENTRY)
                .replace("$GRANT_RECORD", GRANT_RECORD)
                .replace("$FENCE_RETENTION_MS", &DEFAULT_FENCE_RETENTION.as_millis().to_string());
            let digest = sha1_smol::Sha1::from(&source).digest().to_string();
            (source, digest)
        })
    }
}

fn expand_includes(file: &str, gate: Gate) -> String {
    let mut script = String::new();
    for (number, line) in file.split_inclusive('\n').enumerate() {
        match line.trim().strip_prefix(INCLUDE) {
            Some("gate.lua") if gate == Gate::Off => {}
            Some(name) => script += &expand_includes(part(name), gate),
            // Comments are not sent, but the first line names the script in logs of the server.
            None if number > 0 && line.trim_start().starts_with("--") => {}
            None => script += line,
        }
    }
    script
}

fn part(name: &str) -> &'static str {
    match name {
        "bookmark.lua" => include_str!("bookmark.lua"),
        "channel.lua" => include_str!("channel.lua"),
        "clock.lua" => include_str!("clock.lua"),
        "enqueue.lua" => include_str!("enqueue.lua"),
        "fence.lua" => include_str!("fence.lua"),
        "hint_all.lua" => include_str!("hint_all.lua"),
        "hint_first.lua" => include_str!("hint_first.lua"),
        "keys.lua" => include_str!("keys.lua"),
        "listener.lua" => include_str!("listener.lua"),
        "overdue.lua" => include_str!("overdue.lua"),
        "place.lua" => include_str!("place.lua"),
        "role.lua" => include_str!("role.lua"),
        "score.lua" => include_str!("score.lua"),
        "stale_cut.lua" => include_str!("stale_cut.lua"),
        "waiters.lua" => include_str!("waiters.lua"),
        "watchers.lua" => include_str!("watchers.lua"),
        "decide.lua" => include_str!("../failover/decide.lua"),
        "facts.lua" => include_str!("../failover/facts.lua"),
        "era.lua" => include_str!("../failover/era.lua"),
        "gate.lua" => include_str!("../failover/gate.lua"),
        "inherit.lua" => include_str!("../failover/inherit.lua"),
        "lineage.lua" => include_str!("../failover/lineage.lua"),
        "records.lua" => include_str!("../failover/records.lua"),
        "check_era.lua" => include_str!("../failover/check_era.lua"),
        "acquire.lua" => include_str!("../kinds/mutex/acquire.lua"),
        "hand_to.lua" => include_str!("../kinds/mutex/hand_to.lua"),
        "release.lua" => include_str!("../kinds/mutex/release.lua"),
        "take_over.lua" => include_str!("../kinds/mutex/take_over.lua"),
        "lock_only.lua" => include_str!("../kinds/mutex/lock_only.lua"),
        "holders.lua" => include_str!("../kinds/mutex/holders.lua"),
        "newest.lua" => include_str!("../kinds/flight/newest.lua"),
        "admit.lua" => include_str!("../kinds/share/admit.lua"),
        "group.lua" => include_str!("../kinds/share/group.lua"),
        "list_holders.lua" => include_str!("../kinds/share/list_holders.lua"),
        _ => unreachable!("a script includes {name}, which is not listed here"),
    }
}
