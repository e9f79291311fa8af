//! What the handshake of a connection has shown about its server.
//!
//! The variants of one field exclude each other. The defaults stand for a server that was not
//! asked, or has refused to say.

use crate::Instant;
use crate::protocol::failover::info_field;
use crate::protocol::failover::reading::ListedReplicas;
use std::time::Duration;

/// The server's state according to the handshake.
#[derive(Clone, Copy, Debug, Default)]
pub struct ServerFacts {
    /// When the reply with the uptime was read.
    pub read: Instant,
    /// How long the server's process has run.
    pub uptime: Uptime,
    /// What the process has started with.
    pub dataset: Dataset,
    /// What the era record says of a failover pause.
    pub record: RecordState,
    /// The server's replication id and replicas.
    pub replication: Replication,
    /// Set if the server has replaced a primary, and the era record has no pause for that yet.
    pub promotion: Option<Promotion>,
    /// Whether the URL's hosts and the server's own address all name this host. The
    /// [`Env`](super::Env) sets it.
    pub is_local: bool,
    /// Whether this is the user's private server, which only our launcher starts. The
    /// [`Env`](super::Env) sets it.
    pub is_private: bool,
    /// Whether the server has a policy that evicts keys, and may have a memory limit. Only the
    /// callers' connection asks.
    pub may_evict: bool,
    /// Whether the server has `replica-read-only no`, and so accepts writes after a demotion.
    pub writes_as_replica: bool,
    /// Whether the server refuses scripts, and allows
    /// [`ConnectOptions::release_probe`](super::ConnectOptions::release_probe).
    pub confirms_fallback: bool,
}

/// `uptime_in_seconds` of INFO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Uptime {
    /// INFO is refused, or names no uptime.
    #[default]
    Unknown,
    /// This may be up to a second too long or too short.
    Known(Duration),
    /// The server's clock was set back to before its start, so these seconds are below zero.
    Negative(i64),
}

impl Uptime {
    pub(crate) fn of_seconds(seconds: i64) -> Self {
        match u64::try_from(seconds) {
            Ok(seconds) => Self::Known(Duration::from_secs(seconds)),
            Err(_) => Self::Negative(seconds),
        }
    }

    /// The number that INFO has shown.
    pub(crate) fn seconds(self) -> Option<i64> {
        match self {
            Self::Unknown => None,
            Self::Known(uptime) => uptime.as_secs().try_into().ok(),
            Self::Negative(seconds) => Some(seconds),
        }
    }

    /// Whether the server may have run for less than `age`. An unknown uptime counts as old.
    pub(crate) fn is_below(self, age: Duration) -> bool {
        match self {
            Self::Unknown => false,
            Self::Known(uptime) => uptime < age,
            Self::Negative(_) => !age.is_zero(),
        }
    }
}

/// The data with which a server has started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dataset {
    /// It has loaded data, or is too old for the handshake to ask.
    #[default]
    MayHaveData,
    /// It answers LOADING, so its era record is unread.
    Loading,
    /// It is young, and has loaded no data.
    StartedEmpty,
}

impl Dataset {
    /// Reads `INFO persistence`. Redis 6 does not say there that it has loaded a snapshot.
    pub(crate) fn of_young_server(info: &str) -> Self {
        let counts =
            ["rdb_last_load_keys_loaded:", "rdb_last_load_keys_expired:", "aof_base_size:"];
        let count = |name: &str| info_field(info, name)?.parse::<u64>().ok();
        match counts.iter().any(|name| count(name).is_some_and(|count| count > 0)) {
            true => Self::MayHaveData,
            false => Self::StartedEmpty,
        }
    }
}

/// What a new client has to make of the era record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RecordState {
    /// The record is missing or unread, or has never had a pause.
    #[default]
    Quiet,
    /// The record is missing at a young server, whose loaded data has old declarations.
    Declared {
        /// The longest lease that they name.
        greatest: Duration,
    },
    /// The ACL denies this user the record.
    Denied,
    /// Its pause is over for the client that has recorded it.
    Paused {
        /// How long ago the pause began.
        age: Duration,
        /// The longest lease that it has covered.
        longest: Duration,
    },
    /// It shows a failover pause, or was written before the server's start.
    Unsettled,
}

/// What `INFO replication` shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Replication {
    /// The handshake has not asked, or the replication id is no number.
    #[default]
    Unknown,
    /// INFO is refused or names no `master_replid`, as when a proxy composes the reply.
    Hidden,
    /// `master_replid2` is not set.
    Original(ListedReplicas),
    /// `master_replid2` is set. Only a promotion changes `master_replid` and keeps that: a first
    /// replica or a backup clears it.
    Promoted(ListedReplicas),
}

impl Replication {
    /// The replicas that INFO lists.
    pub(crate) fn replicas(self) -> Option<ListedReplicas> {
        match self {
            Self::Unknown | Self::Hidden => None,
            Self::Original(listed) | Self::Promoted(listed) => Some(listed),
        }
    }

    /// The end of `master_replid`.
    pub(crate) fn history(self) -> Option<u64> {
        self.replicas().map(|listed| listed.history)
    }

    /// The end of `master_replid`, if a promotion may have drawn it.
    pub(crate) fn promoted_history(self) -> Option<u64> {
        match self {
            Self::Unknown | Self::Hidden | Self::Original(_) => None,
            Self::Promoted(listed) => Some(listed.history),
        }
    }
}

/// When a server was promoted. A promotion disconnects all replicas, so none is older.
#[derive(Clone, Copy, Debug)]
pub enum Promotion {
    /// At least this long ago: the age of the oldest replica's connection, or zero without one.
    Before(Duration),
    /// Unknown, because the server refuses `CLIENT LIST`.
    Undated,
}
