//! The scripts that were last sent in full. All requests in flight meet NOSCRIPT together, and the
//! first of them loads the script for the others.

use crate::sync::{Mutex, lock};
use crate::{ConnectionId, Instant};

/// Forgetting a script costs one more copy of its source.
const MAX_REMEMBERED: usize = 16;

/// A script, by its digest, on one connection.
pub(super) type ScriptAt = (ConnectionId, &'static str);

/// When each script's source was last written to a node's connections.
#[derive(Default)]
pub(super) struct SentSources(Mutex<Vec<(ScriptAt, Instant)>>);

impl SentSources {
    pub(super) fn on_sent(&self, script: ScriptAt, now: Instant) {
        let mut sent = lock(&self.0);
        sent.retain(|(other, _)| *other != script);
        sent.insert(0, (script, now));
        sent.truncate(MAX_REMEMBERED);
    }

    pub(super) fn was_sent_since(&self, script: ScriptAt, since: Instant) -> bool {
        lock(&self.0).iter().any(|(other, sent)| *other == script && since <= *sent)
    }
}
