//! The probes that `doctor` runs at each server during the survey, beyond reading its facts.

use super::acl::Lack;
use super::fallback::{self, Refusal};
use super::finding::Finding;
use super::host::Host;
use super::url::{is_cluster, skips_pause};
use super::user::AclUser;
use super::{commands, lock, records, uptime};
use crate::server::shard::is_only_shard;
use crate::tools::pause::mixed_settings;
use crate::tools::survey::Visit;
use redismutex::blocking::Server;
use redismutex::unstable::UrlSummary;
use std::time::Duration;

/// The results at one server. At a replica, only the ACL is tried.
pub(super) struct Probe {
    pub(super) lack: Option<Lack>,
    pub(super) primary: Option<PrimaryProbe>,
}

pub(super) struct PrimaryProbe {
    pub(super) server: Server,
    /// The test keys that belong to this server.
    pub(super) keys: Vec<Vec<u8>>,
    pub(super) commands: Vec<Finding>,
    pub(super) records: Option<Finding>,
    pub(super) uptime: Option<Finding>,
    pub(super) refusals: Vec<Refusal>,
    pub(super) is_only_shard: bool,
    /// The pause that a client with this URL asks for.
    pub(super) declared: Duration,
    pub(super) pauses_for_leases: bool,
    /// The signs of clients with other settings in the server's records.
    pub(super) mixed_settings: Vec<String>,
}

/// The results in the order of the survey's nodes.
pub(super) struct Probes(pub(super) Vec<Option<Probe>>);

impl Probes {
    pub(super) fn lack(&self, host: Host<'_>) -> Option<&Lack> {
        self.0[host.at].as_ref()?.lack.as_ref()
    }

    pub(super) fn of(&self, host: Host<'_>) -> Option<&PrimaryProbe> {
        self.0[host.at].as_ref()?.primary.as_ref()
    }
}

pub(super) fn run(visit: &Visit<'_>, url: &UrlSummary, user: &AclUser) -> Probe {
    let Visit { node, server, primary } = *visit;
    let lack = Lack::at(server, url, user);
    let at_primary = primary.zip(node.facts.as_ref().ok()).map(|(primary, facts)| {
        let keys =
            if is_cluster(url) { lock::keys_of(server, user) } else { vec![user.key.clone()] };
        let status = node.as_primary().and_then(|it| it.pause.as_ref().ok());
        let needs_uptime = url.deployment.always_pauses() && !skips_pause(&url.deployment);
        PrimaryProbe {
            server: server.clone(),
            commands: commands::examine(server),
            records: records::examine(server, facts),
            refusals: keys
                .first()
                .map(|key| fallback::refusals(server, url, key))
                .unwrap_or_default(),
            uptime: needs_uptime
                .then(|| uptime::examine(server, facts).unwrap_or_else(|warning| *warning)),
            is_only_shard: is_only_shard(url, server),
            declared: primary.declared(),
            pauses_for_leases: primary.pauses_for_leases(),
            mixed_settings: status.map(|it| mixed_settings(primary, it)).unwrap_or_default(),
            keys,
        }
    });
    Probe { lack, primary: at_primary }
}
