//! A *reading*: what a primary behind one address says of its replicas, and its cut record.
//!
//! A replica is *listed* if its line in INFO has a state, an offset and a port. That leaves out
//! backups, and servers whose `lag` does not count seconds. It is *live* if it has just
//! acknowledged or is syncing, and otherwise *silent*. Lines are counted, because a proxy can give
//! two replicas one address.

use super::{ReplicaLine, history_number, info_field, script};
use crate::protocol::Value;
use crate::protocol::arg::{RawCommand, millis, words};
use crate::protocol::keys::CUT;
use crate::protocol::lua::{Gate, LuaFile};
use std::time::Duration;

static READ_REPLICAS: LuaFile = LuaFile::new(include_str!("read_replicas.lua"));

/// A replica acknowledges once a second, and its `lag` is a difference of whole seconds.
pub(crate) const MAX_LIVE_LAG: Duration = Duration::from_secs(2);
/// For how long a cut is remembered.
pub(crate) const CUT_KEPT_FOR: Duration = Duration::from_hours(1);
/// Replaces the number in a cut record, once an operator has ended the stop.
const ENDED: &str = "ended";

/// The listed replicas in one reply to INFO replication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListedReplicas {
    /// The end of `master_replid`.
    pub history: u64,
    /// How many are live.
    pub live: u32,
    /// How many are silent.
    pub silent: u32,
    /// The greatest `lag` of a live one.
    pub lag: Duration,
    /// Whether the server has had a replica under this id, and so may have a cut record.
    pub has_backlog: bool,
}

impl ListedReplicas {
    /// `None` if `info` names no replication id, as behind some proxies.
    pub fn parse(info: &str) -> Option<Self> {
        let history = history_number(info_field(info, "master_replid:")?)?;
        let mut listed = Self { history, ..Self::default() };
        for lag in ReplicaLine::of_replicas_in(info).filter_map(lag_if_listed) {
            if lag <= MAX_LIVE_LAG {
                listed.live += 1;
                listed.lag = listed.lag.max(lag);
            } else {
                listed.silent += 1;
            }
        }
        listed.has_backlog =
            listed.count() > 0 || info_field(info, "repl_backlog_active:") == Some("1");
        Some(listed)
    }

    /// How many are listed, live or silent.
    pub fn count(self) -> u32 {
        self.live + self.silent
    }
}

fn lag_if_listed(line: ReplicaLine<'_>) -> Option<Duration> {
    let is_listed = line.field("state").is_some() && line.field("offset").is_some();
    if is_listed { line.lag() } else { None }
}

/// The cut record under the server's present replication id: see `read_replicas.lua`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CutRecord {
    /// Only INFO was read.
    Unread,
    Absent,
    /// This many replicas were silent, and the record expires after `left`.
    Silent {
        count: u32,
        left: Duration,
    },
    /// An operator has ended the stop.
    Ended,
}

impl CutRecord {
    pub(crate) fn parse(stored: &[u8], history: u64, left: Duration) -> Self {
        let stored = String::from_utf8_lossy(stored);
        // Fields after the second are ignored.
        let mut fields = stored.split(' ');
        if fields.next().and_then(history_number) != Some(history) {
            return Self::Absent;
        }
        match fields.next() {
            Some(ENDED) => Self::Ended,
            Some(count) => count.parse().map_or(Self::Absent, |count| Self::Silent { count, left }),
            None => Self::Absent,
        }
    }

    /// The command that reads the record, and changes nothing.
    pub(crate) fn get() -> RawCommand {
        words(&[b"GET", CUT])
    }

    /// The command that reads the record's time to live.
    pub(crate) fn time_left() -> RawCommand {
        words(&[b"PTTL", CUT])
    }

    /// The command that ends the stop of the server with the replication id `history`. It keeps the
    /// unknown fields of the record `stored`, if that has the same id.
    pub(crate) fn end(history: &str, stored: &[u8]) -> RawCommand {
        let mut record = format!("{history} {ENDED}").into_bytes();
        let fields: Vec<_> = stored.splitn(3, |byte| *byte == b' ').collect();
        if let [id, _, unknown] = fields[..]
            && id == history.as_bytes()
        {
            record.push(b' ');
            record.extend(unknown);
        }
        words(&[b"SET", CUT, &record, b"PX", &millis(CUT_KEPT_FOR)])
    }
}

/// The command that takes a reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadingForm {
    /// INFO, where no cut record can exist or be read.
    Info,
    /// `read_replicas.lua`. It is short and rare, so it is sent in full and never meets NOSCRIPT.
    Script,
}

impl ReadingForm {
    pub(crate) fn command(self) -> RawCommand {
        match self {
            Self::Info => words(&[b"INFO", b"replication"]),
            Self::Script => {
                let args = vec![MAX_LIVE_LAG.as_secs().to_string().into(), millis(CUT_KEPT_FOR)];
                script("EVAL", READ_REPLICAS.source(Gate::Off), &[CUT], args)
            }
        }
    }
}

/// One reading: the reply to either [`ReadingForm`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplicaPoll {
    pub(crate) replicas: ListedReplicas,
    pub(crate) record: CutRecord,
}

impl ReplicaPoll {
    /// `None` if the reply names no replication id.
    pub(crate) fn parse(reply: &Value) -> Option<Self> {
        let listed = |info: &Value| ListedReplicas::parse(&String::from_utf8_lossy(info.bytes()?));
        let Some([info, stored, left]) = reply.list() else {
            return Some(Self { replicas: listed(reply)?, record: CutRecord::Unread });
        };
        let replicas = listed(info)?;
        let left = Duration::from_millis(left.count().unwrap_or(0));
        Some(Self { replicas, record: CutRecord::parse(stored.bytes()?, replicas.history, left) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(lines: &str) -> (u32, u32, u64) {
        let listed = ListedReplicas::parse(&format!("{lines}\r\nmaster_replid:{:040x}\r\n", 7));
        listed.map(|it| (it.live, it.silent, it.lag.as_secs())).unwrap()
    }

    #[test]
    fn only_a_replica_whose_lag_counts_seconds_is_listed() {
        for (line, expected) in [
            ("ip=a,port=1,state=online,offset=9,lag=2", (1, 0, 2)),
            ("ip=a,port=1,state=online,offset=9,lag=3,type=replica", (0, 1, 0)),
            ("ip=a,port=1,state=wait_bgsave,offset=0,lag=0", (1, 0, 0)),
            // A backup or Redis Enterprise's placeholder, then Kvrocks, then Dragonfly.
            ("ip=a,port=0,state=online,offset=0,lag=40", (0, 0, 0)),
            ("ip=a,port=1,offset=9,lag=40", (0, 0, 0)),
            ("ip=a,port=1,state=online,lag=40", (0, 0, 0)),
        ] {
            assert_eq!(listed(&format!("slave0:{line}")), expected, "{line}");
        }
    }

    #[test]
    fn replicas_behind_one_address_count_twice() {
        let line = "ip=a,port=1,state=online,offset=9,lag=9";
        assert_eq!(listed(&format!("slave0:{line}\r\nslave1:{line}")), (0, 2, 0));
    }

    #[test]
    fn record_counts_only_under_its_replication_id() {
        let left = Duration::from_secs(5);
        let parse =
            |text: &str, id| CutRecord::parse(format!("{:040x} {text}", 7).as_bytes(), id, left);
        assert_eq!(parse("2", 7), CutRecord::Silent { count: 2, left });
        assert_eq!(parse("ended", 7), CutRecord::Ended);
        assert_eq!(parse("2 new=1", 7), CutRecord::Silent { count: 2, left });
        assert_eq!(parse("ended new=1", 7), CutRecord::Ended);
        for (text, id) in [("2", 8), ("ended", 8), ("other", 7)] {
            assert_eq!(parse(text, id), CutRecord::Absent);
        }
    }
}
