//! The lineage record: where a server's replication id comes from, and why the server pauses.

use crate::text::printable;
use std::time::Duration;

const MAX_SETTER_BYTES: usize = 200;

/// Why a server began a failover pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseCause {
    /// The server has replaced another primary. A primary with replicas looks the same after a
    /// restart.
    Failover,
    /// The server has restarted.
    Restart,
    /// The server lost its data while it was running, as by FLUSHALL.
    Flush,
    /// The server has evicted its era record, and so perhaps locks too.
    Eviction,
    /// The first client with `acknowledged_by` has connected.
    FirstAcknowledgement,
}

/// The fields of a lineage record that clients use. `records.lua` defines the format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// The replication id that the record describes.
    pub history: String,
    /// The server's earlier replication ids, newest first, then byte counts and marks.
    pub ancestors: String,
    /// Why the last pause began; `None` if the record does not say.
    pub cause: Option<PauseCause>,
    /// The `run_id` of the previous primary, while a proof may still end the pause.
    pub former_run: Option<String>,
    /// The start of the pause that a proof has ended, in microseconds as text; empty if none.
    pub lifted: String,
    /// The client that last lengthened the pause, and the length that it set.
    pub setter: Option<(String, Duration)>,
}

impl Lineage {
    /// `total_net_repl_input_bytes` of the primary with the replication id `history`, if recorded.
    pub(super) fn received_by(&self, history: &str) -> Option<u64> {
        let (_, count) = self.ancestors.split_once(&format!("#{}=", history.get(24..)?))?;
        count.split(',').next()?.strip_suffix(';')?.parse().ok()
    }

    /// The `acknowledged_by` of the client that began a pause at `since`, if recorded.
    pub(crate) fn mark_of(&self, since: &str) -> Option<u32> {
        self.ancestors.split_once(&format!("!{since}="))?.1.split_once(';')?.0.parse().ok()
    }

    /// Reads a lineage record.
    pub fn parse(record: &[u8]) -> Option<Self> {
        let record = String::from_utf8_lossy(record);
        let fields: Vec<_> =
            record.splitn(10, ' ').map(|field| if field == "-" { "" } else { field }).collect();
        let [history, _, ancestors, cause, former_run, _, _, lifted, longest, setter] = fields[..]
        else {
            return None;
        };
        let cause = match cause {
            "failover" => Some(PauseCause::Failover),
            "restart" => Some(PauseCause::Restart),
            "flush" => Some(PauseCause::Flush),
            "eviction" => Some(PauseCause::Eviction),
            "replicas" => Some(PauseCause::FirstAcknowledgement),
            _ => None,
        };
        let longest = longest.parse().ok().map(Duration::from_millis);
        Some(Self {
            history: history.into(),
            ancestors: ancestors.into(),
            cause,
            former_run: (!former_run.is_empty()).then(|| former_run.into()),
            lifted: lifted.into(),
            setter: longest.map(|longest| (printable(setter, MAX_SETTER_BYTES), longest)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_that_an_older_client_has_cut_short_or_left_behind_is_not_used() {
        let [former, older] = ["a", "b"].map(|digit| digit.repeat(40));
        let list = format!("{former},{older},#{}=7;,#{}=1234;", &older[24..], &former[24..]);
        let count = |list: &str| {
            Lineage { ancestors: list.into(), ..Lineage::default() }.received_by(&former)
        };
        assert_eq!(count(&list), Some(1234));
        assert!((0..list.len()).all(|length| count(&list[..length]).is_none()));
    }
}
