//! What `check_era.lua` replies.

use super::{Lineage, PauseKind};
use crate::protocol::Value;
use std::time::Duration;

/// The reply of `check_era.lua`: a server's replication id and failover pause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EraReport {
    /// The replication id; empty if scripts may not call INFO.
    pub history: String,
    /// The rest of the whole pause. That can exceed `longest`, because the pause
    /// may count from a start that another server's clock has recorded.
    pub left: Duration,
    /// The rest of the pause for the keys whose family has no longer lease than 7 s. `None` unless
    /// keys open early.
    pub first_keys_left: Option<Duration>,
    /// The longest lease that the pause covers.
    pub longest: Duration,
    /// The start of the pause, in microseconds by the server's clock, as text.
    pub since: String,
    /// Why the server pauses, if it does.
    pub kind: PauseKind,
    /// The server's lineage record; empty in the report of a single slot.
    pub lineage: Lineage,
}

impl EraReport {
    /// Whether the pause cannot begin yet, because too few replicas follow the server.
    pub fn is_unconfirmed(&self) -> bool {
        self.kind == PauseKind::Unconfirmed
    }

    pub(crate) fn is_young_wait(&self) -> bool {
        self.kind == PauseKind::YoungWait
    }

    /// Whether a client that needs fewer replicas has begun the pause.
    pub(crate) fn is_early(&self) -> bool {
        self.is_unconfirmed() && self.lineage.mark_of(&self.since).is_some()
    }

    /// Reads the reply to [`check_era`](super::check_era).
    pub fn parse(value: &Value) -> Option<Self> {
        let [history, left, longest, since, state, lineage, opening @ ..] = value.list()? else {
            return None;
        };
        let first_keys_left = opening.first().and_then(Value::count).map(Duration::from_millis);
        let text = |value: &Value| String::from_utf8(value.bytes()?.to_vec()).ok();
        let [left, longest] = [left, longest].map(|it| it.count().map(Duration::from_millis));
        let history = text(history)?;
        let since = text(since)?;
        let kind = PauseKind::parse(&text(state)?, &since)?;
        let lineage = Lineage::parse(lineage.bytes()?).unwrap_or_default();
        Some(Self {
            history,
            left: left?,
            first_keys_left,
            longest: longest?,
            since,
            kind,
            lineage,
        })
    }
}
