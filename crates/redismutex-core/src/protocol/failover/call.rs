//! The call of `check_era.lua`. No other module writes its arguments, and only `call.lua` reads
//! them.

use super::promotion::SoleGranter;
use super::{EraReport, Lineage, script};
use crate::protocol::arg::{RawCommand, millis, words};
use crate::protocol::era_of;
use crate::protocol::lua::{Gate, LuaFile};
use std::time::Duration;

static CHECK_ERA: LuaFile = LuaFile::new(include_str!("check_era.lua"));
static PREVIEW: LuaFile = LuaFile::new(include_str!("preview.lua"));

/// Whether enough replicas follow a server, which is required before its pause begins.
#[derive(Clone, Copy, Debug)]
pub enum ReplicaConfirmation<'a> {
    /// No replicas are required.
    NotNeeded,
    /// The replicas have not been counted yet.
    NotYet,
    /// Enough replicas have acknowledged the server's writes under this replication id.
    By(&'a str),
}

/// The caller's `acknowledged_by`. Without this, no pause counts as early (see `marks.lua`).
#[derive(Clone, Copy, Debug, Default)]
pub struct NeededReplicas {
    /// The setting; zero if there is none.
    pub count: u32,
    /// For how long all replicas have been connected.
    pub linked: Duration,
}

/// The arguments of `check_era.lua` for a single server. The default is those of a new client.
#[derive(Clone, Copy, Debug, Default)]
pub struct SingleServer {
    /// How long ago the client's connection to the server's former process has closed.
    pub former_closed: Option<Duration>,
    /// Whether a missing era record is to begin no pause.
    pub only_if_recorded: bool,
    /// How long ago the server has last answered LOADING.
    pub was_loading: Option<Duration>,
}

/// The server or cluster slot whose replication id and failover pause an era record stores.
#[derive(Clone, Copy, Debug)]
pub enum EraScope<'a> {
    /// A server that no replica replaces.
    Server,
    /// As `Server`, for a client that has no other server, and so meets each of its successors.
    SingleServer(SingleServer),
    /// The primary of a replicated service. Another server may have been the primary since this one
    /// started.
    Service,
    /// As `Service`, with evidence that the last failover is old.
    DatedService(&'a SoleGranter),
    /// A cluster node, with the slots in which it may have stored its own era record before.
    Shard(&'a [u16]),
    /// A cluster slot, with the state of its server.
    Slot(&'a EraReport),
    /// The slot that stores the node's own era record from now on, with the previous record's
    /// state.
    NewHome(&'a EraReport),
}

/// The length of the failover pause that a client asks for.
#[derive(Clone, Copy, Debug)]
pub struct PauseLength<'a> {
    /// The longest lease that the pause has to cover.
    pub longest: Duration,
    /// The client's name, which the server keeps if this client lengthens the pause.
    pub client: &'a str,
}

impl From<Duration> for PauseLength<'_> {
    fn from(longest: Duration) -> Self {
        Self { longest, client: "" }
    }
}

/// What a client has seen of a server before. The default is a new client.
#[derive(Clone, Copy, Debug, Default)]
pub struct KnownHistory<'a> {
    /// The last replication id, or empty.
    pub id: &'a str,
    /// Whether the client has seen a restart since. An emptied server does not know of that.
    pub has_restarted: bool,
}

/// Whether a client lets a key leave a pause once the leases of its family have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyOpening {
    /// It does.
    Early,
    /// It relies on the whole pause, and keeps other clients from shortening that.
    Never,
    /// It leaves that to the other clients.
    #[default]
    Indifferent,
}

impl KeyOpening {
    pub(super) fn argument(self) -> Option<Vec<u8>> {
        match self {
            Self::Early => Some("keys=early".into()),
            Self::Never => Some("keys=never".into()),
            Self::Indifferent => None,
        }
    }
}

/// How a command names `check_era.lua`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptForm {
    /// EVAL.
    Source,
    /// EVALSHA.
    Digest,
    /// EVAL of `preview.lua`, which gives the same reply and changes nothing.
    Preview,
}

/// A call that reads the server's replication id, and begins the failover pause if the id is new.
#[derive(Clone, Copy, Debug)]
pub struct EraCall<'a> {
    /// The key of the era record. If it is empty, nothing is recorded.
    pub key: &'a [u8],
    /// The pause that the client asks for.
    pub length: PauseLength<'a>,
    /// What the client has seen before.
    pub known: KnownHistory<'a>,
    /// Whether enough replicas follow the server.
    pub confirmed: ReplicaConfirmation<'a>,
    /// How many that are.
    pub replicas: NeededReplicas,
    /// What the record describes.
    pub scope: EraScope<'a>,
    /// Whether keys may open early.
    pub opening: KeyOpening,
    /// The rest of the client's wait at a young server, for `young.lua`. Only without replicas.
    pub young_wait: Option<Duration>,
}

impl<'a> EraCall<'a> {
    /// The call of a new client that needs no replicas.
    pub fn new(key: &'a [u8], length: impl Into<PauseLength<'a>>, scope: EraScope<'a>) -> Self {
        Self {
            key,
            length: length.into(),
            known: KnownHistory::default(),
            confirmed: ReplicaConfirmation::NotNeeded,
            replicas: NeededReplicas::default(),
            scope,
            opening: KeyOpening::default(),
            young_wait: None,
        }
    }

    /// The command to send.
    pub fn command(&self, form: ScriptForm) -> RawCommand {
        let keys = (!self.key.is_empty()).then_some(self.key);
        let (name, script_word) = match form {
            ScriptForm::Source => ("EVAL", CHECK_ERA.source(Gate::Off)),
            ScriptForm::Digest => ("EVALSHA", CHECK_ERA.digest(Gate::Off)),
            ScriptForm::Preview => ("EVAL", PREVIEW.source(Gate::Off)),
        };
        script(name, script_word, keys.as_slice(), self.args())
    }

    /// ARGV, in the order of `call.lua`.
    pub(crate) fn args(&self) -> RawCommand {
        let known = match self.known {
            KnownHistory { id, has_restarted: true } => format!("{id} restarted"),
            KnownHistory { id, has_restarted: false } => id.to_owned(),
        };
        let followed = match self.confirmed {
            ReplicaConfirmation::NotNeeded => "-",
            ReplicaConfirmation::NotYet => "",
            ReplicaConfirmation::By(history) => history,
        };
        let PauseLength { longest, client } = self.length;
        let mut args = vec![millis(longest), known.into(), followed.into(), client.into()];
        args.extend(scope_args(self.scope));
        args.extend(self.opening.argument());
        let NeededReplicas { count, linked } = self.replicas;
        if count > 0 {
            args.push(format!("replicas={count},{}", linked.as_millis()).into());
        } else if let Some(left) = self.young_wait {
            // Rounded up, because the script rounds the end down to a second.
            args.push(format!("young={}", left.as_micros().div_ceil(1000)).into());
        }
        args
    }
}

fn scope_args(scope: EraScope<'_>) -> RawCommand {
    match scope {
        EraScope::Server => words(&[b"server"]),
        EraScope::SingleServer(single) => single_server_args(single),
        EraScope::Service => words(&[b"service"]),
        EraScope::DatedService(SoleGranter { history, duration, .. }) => {
            words(&[b"service", history.as_bytes(), &millis(*duration)])
        }
        EraScope::Shard(slots) => {
            let records: Vec<_> = slots.iter().copied().map(era_of).collect();
            words(&[b"shard", &records.join(&b' ')])
        }
        EraScope::Slot(node) => node_args("slot", node),
        EraScope::NewHome(node) => node_args("home", node),
    }
}

fn node_args(scope: &str, node: &EraReport) -> RawCommand {
    let Lineage { ancestors, lifted, .. } = &node.lineage;
    [scope, &node.history, &node.since, node.kind.state(), ancestors, lifted].map(Vec::from).into()
}

fn single_server_args(single: SingleServer) -> RawCommand {
    let former_closed = single.former_closed.map(millis).unwrap_or_default();
    let only_if_recorded = if single.only_if_recorded { "recorded" } else { "" };
    let mut args = words(&[b"server", b"single", &former_closed, only_if_recorded.as_bytes()]);
    args.extend(single.was_loading.map(millis));
    args
}

/// An [`EraCall`] by EVAL, for a client that saw the replication id `known` last.
pub fn check_era<'a>(
    key: &'a [u8],
    length: impl Into<PauseLength<'a>>,
    known: &'a str,
    confirmed: ReplicaConfirmation<'a>,
    scope: EraScope<'a>,
) -> RawCommand {
    let known = KnownHistory { id: known, has_restarted: false };
    EraCall { known, confirmed, ..EraCall::new(key, length, scope) }.command(ScriptForm::Source)
}
