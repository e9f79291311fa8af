//! The facts that one server has reported in a survey.

use crate::exit::Failure;
use crate::report::pause::Pause;
use crate::server::slots::SlotCoverage;
use redismutex::Value;
use redismutex::unstable::pause::PauseStatus;
use redismutex_core::protocol::Fault;
use redismutex_core::protocol::failover::{ReplicaLine, info_field, is_replica_port};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

/// A greater `lag` in INFO means that a replica has missed a report.
const USUAL_LAG_SECONDS: u64 = 1;

/// The answers of one server. What the survey's depth did not ask for is empty or `None`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    /// The text of the sections of INFO that the server has shown.
    pub(crate) info: String,
    /// Why a section of INFO is missing, if the server has refused it.
    pub(crate) info_refusal: Option<Failure>,
    /// The error is the refusal of TIME. `None` also if the reply is no time.
    pub(crate) clock: Option<Result<Clock, Failure>>,
    /// The settings that CONFIG GET has shown. One that is missing could not be read.
    pub(crate) config: BTreeMap<&'static str, String>,
    /// The reply to CLUSTER NODES, if the server is a node of a cluster.
    pub(crate) cluster_nodes: Option<String>,
    /// The reply to CLUSTER INFO.
    pub(crate) cluster_info: Option<String>,
    pub(crate) primary: Option<PrimaryFacts>,
    pub(crate) sentinel: Option<SentinelView>,
}

impl Facts {
    /// A field of INFO or CLUSTER INFO.
    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        let name = format!("{name}:");
        info_field(&self.info, &name).or_else(|| info_field(self.cluster_info.as_ref()?, &name))
    }

    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.field(name)?.parse().ok()
    }

    pub(crate) fn coverage(&self) -> Option<SlotCoverage> {
        SlotCoverage::parse(self.cluster_nodes.as_ref()?)
    }

    /// The `host:port` of each replica in INFO. A replica can have two lines while it syncs.
    pub(crate) fn connected_replicas(&self) -> BTreeSet<String> {
        ReplicaLine::of_replicas_in(&self.info).filter_map(ReplicaLine::address).collect()
    }

    /// How many replicas follow the server, with those whose address it hides.
    pub(crate) fn replica_count(&self) -> Option<u32> {
        let connections = self.number("connected_slaves")?;
        if ReplicaLine::all_in(&self.info).next().is_none() {
            return connections.try_into().ok();
        }
        let hidden = ReplicaLine::all_in(&self.info).filter(|line| is_placeholder(*line)).count();
        (self.connected_replicas().len() + hidden).try_into().ok()
    }

    /// How many replicas are online, and have missed no report.
    pub(crate) fn reporting_replicas(&self) -> u32 {
        let lag =
            |line: ReplicaLine<'_>| line.field("lag").and_then(|it| it.parse().ok()).unwrap_or(0);
        online_replicas(&self.info).map(|line| u32::from(lag(line) <= USUAL_LAG_SECONDS)).sum()
    }

    /// Whether the server has had a replica within `repl-backlog-ttl`, or was one. A backup leaves
    /// a backlog too, but it sends SYNC, and not PSYNC.
    pub(crate) fn has_had_replica(&self) -> bool {
        let was_promoted = self.number("second_repl_offset").is_some();
        self.field("repl_backlog_active") == Some("1")
            && (was_promoted || self.field("cmdstat_psync").is_some())
    }

    /// The `host:port` of each replica that INFO, CLUSTER NODES or a Sentinel lists for the server.
    pub(crate) fn listed_replicas(&self) -> Vec<String> {
        let connected = self.connected_replicas().into_iter();
        let by_sentinel = self.sentinel.iter().flat_map(|it| it.replicas.iter().flatten());
        let by_sentinel = by_sentinel.filter(|it| !is_backup(it)).filter_map(address_in);
        connected.chain(by_sentinel).chain(self.replicas_in_cluster()).collect()
    }

    /// The `host:port` of each replica of this node in CLUSTER NODES, also of one that is down.
    pub(crate) fn replicas_in_cluster(&self) -> Vec<String> {
        let lines = self.cluster_nodes.iter().flat_map(|nodes| nodes.lines());
        let nodes: Vec<Vec<_>> = lines.map(|line| line.split(' ').collect()).collect();
        let own = nodes.iter().find(|it| it.get(2).is_some_and(|flags| flags.contains("myself")));
        let replicas = nodes.iter().filter(|it| own.is_some_and(|own| it.get(3) == own.first()));
        replicas.filter_map(|it| Some(it.get(1)?.split('@').next()?.to_owned())).collect()
    }
}

/// Redis Enterprise lists its hidden replica with the port of a backup, but without an address.
fn is_placeholder(line: ReplicaLine<'_>) -> bool {
    line.address().as_deref() == Some("0.0.0.0:0")
}

/// The lines of the replicas that have synced. Kvrocks lists no others, and shows no `state`.
pub(super) fn online_replicas(info: &str) -> impl Iterator<Item = ReplicaLine<'_>> {
    let placeholders = ReplicaLine::all_in(info).filter(|line| is_placeholder(*line));
    let lines = ReplicaLine::of_replicas_in(info).chain(placeholders);
    lines.filter(|line| line.field("state").is_none_or(|state| state == "online"))
}

pub(crate) fn text_of(reply: &Value) -> Option<String> {
    Some(String::from_utf8_lossy(reply.bytes()?).into_owned())
}

/// The fields of one entry of a Sentinel's reply.
pub(crate) type Fields = BTreeMap<String, String>;

pub(crate) fn address_in(fields: &Fields) -> Option<String> {
    Some(format!("{}:{}", fields.get("ip")?, fields.get("port")?))
}

/// Whether a Sentinel lists `entry` as down.
pub(crate) fn is_down(entry: &Fields) -> bool {
    entry.get("flags").is_some_and(|it| it.contains("s_down") || it.contains("disconnected"))
}

fn is_backup(entry: &Fields) -> bool {
    entry.get("port").is_some_and(|port| !is_replica_port(port))
}

/// The facts that decide whether a primary grants locks.
#[derive(Clone, Debug)]
pub(crate) struct PrimaryFacts {
    pub(crate) pause: Result<PauseStatus, Failure>,
    /// If `pause` is refused: the pause that a client has recorded, which needs no INFO.
    pub(crate) recorded_pause: Option<Pause>,
    /// The error of a new client if locks are stopped, because the primary is cut off.
    pub(crate) stop: Option<Fault>,
    /// For how much longer the server counts as just started.
    pub(crate) young_for: Option<Duration>,
    /// Whether the server would accept a write. Nothing is written.
    pub(crate) write: Result<(), Failure>,
    /// How many replicas have caught up with an earlier reading of the primary's offset. Only
    /// `doctor` waits for more of them than `acknowledged_by` needs.
    pub(crate) current_replicas: Option<u32>,
    /// The refusal of WAIT, if any. `pause` tries it with `acknowledged_by`, and `doctor` also with
    /// replicas.
    pub(crate) wait_refusal: Option<Failure>,
    /// Why neither the replicas nor the Sentinels confirm the primary, if so.
    pub(crate) unconfirmed: Option<Failure>,
}

/// A Sentinel's replies. `None` is a command that it refuses.
#[derive(Clone, Debug, Default)]
pub(crate) struct SentinelView {
    pub(crate) id: Option<String>,
    /// SENTINEL MASTER: `name`, `ip`, `port`, `quorum`, `down-after-milliseconds` and more.
    pub(crate) service: Option<Fields>,
    pub(crate) replicas: Option<Vec<Fields>>,
    /// The other Sentinels.
    pub(crate) peers: Option<Vec<Fields>>,
    /// The ACL user as which clients log in there.
    pub(crate) user: Option<String>,
}

impl SentinelView {
    /// How many replicas the Sentinel lists, also if they are down or not announced.
    pub(crate) fn replica_count(&self) -> Option<u32> {
        let listed: usize = self.service.as_ref()?.get("num-slaves")?.parse().ok()?;
        let backups = self.replicas.iter().flatten().filter(|it| is_backup(it)).count();
        listed.saturating_sub(backups).try_into().ok()
    }
}

/// A server's TIME, and this host's before the request and after the reply.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    pub(crate) before: SystemTime,
    pub(crate) server: SystemTime,
    pub(crate) after: SystemTime,
}

impl Clock {
    /// The least amount by which the clocks of two servers differ.
    pub(crate) fn least_offset(&self, other: &Self) -> Duration {
        let lead = |one: &Self, two: &Self| {
            let time =
                |it: SystemTime| it.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            (time(one.server) + time(two.before)).saturating_sub(time(two.server) + time(one.after))
        };
        lead(self, other).max(lead(other, self))
    }
}
