//! The probes that `doctor` runs at each server during the survey, beyond reading its facts.

pub(super) mod acl;
pub(super) mod commands;
pub(super) mod opening;
mod records;
pub(super) mod scripts;
mod spread;

use super::finding::Finding;
use super::user::AclUser;
use crate::tools::pause::mixed_settings;
use crate::tools::survey::facts::Facts;
use crate::tools::survey::{Visit, has_sentinels, is_cluster, text_of};
use acl::Denial;
use opening::KeyOpening;
use redismutex::blocking::Server;
use redismutex::unstable::UrlSummary;
use redismutex_core::protocol::failover::info_field;
use scripts::Refusal;
use std::time::{Duration, Instant};

/// How many keys are tried to find one of a shard. With 100 equal shards, one in 30 000 is missed.
const CANDIDATE_KEYS: usize = 1024;
/// A server counts its uptime in whole seconds, and may update its clock only once a second.
const UPTIME_GROWS_WITHIN: Duration = Duration::from_millis(2500);
const UPTIME_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The results at one server. At a replica, only the ACL is tried.
pub(super) struct Probe {
    pub(super) denial: Option<Denial>,
    pub(super) primary: Option<PrimaryProbe>,
}

pub(super) struct PrimaryProbe {
    pub(super) server: Server,
    /// The test keys that belong to this server.
    pub(super) keys: Vec<Vec<u8>>,
    pub(super) commands: Vec<Finding>,
    pub(super) records: Option<Finding>,
    /// `None` if that was not awaited.
    pub(super) has_growing_uptime: Option<bool>,
    pub(super) refusals: Vec<Refusal>,
    /// The run ids of two independent servers, if the address leads to both.
    pub(super) two_servers: Option<[String; 2]>,
    /// The pause that a client with this URL asks for.
    pub(super) declared: Duration,
    pub(super) pauses_for_leases: bool,
    pub(super) opening: KeyOpening,
    /// The signs of clients with other settings in the server's records.
    pub(super) mixed_settings: Vec<String>,
}

pub(super) fn run(visit: &Visit<'_>, urls: &[UrlSummary], user: &AclUser) -> Probe {
    let Visit { node, server, mutex, primary } = *visit;
    let url = &urls[node.voter];
    let denial = Denial::at(server, url, user);
    let at_primary = primary.zip(node.facts.as_ref().ok()).map(|(primary, facts)| {
        let keys = if is_cluster(url) { keys_of(server, user) } else { vec![user.key.clone()] };
        let refusals = keys.first().map(|key| scripts::refusals(server, url, key));
        let status = node.as_primary().and_then(|it| it.pause.as_ref().ok());
        // Clients check the identity of a server that Sentinels or a cluster have named.
        let may_spread = !is_cluster(url) && !has_sentinels(url) && node.id().is_some();
        PrimaryProbe {
            two_servers: may_spread
                .then(|| spread::two_servers(mutex, node.voter, &user.key))
                .flatten(),
            server: server.clone(),
            commands: commands::examine(server),
            records: records::examine(server, facts),
            refusals: refusals.unwrap_or_default(),
            has_growing_uptime: has_growing_uptime(server, url, facts),
            declared: primary.declared(),
            pauses_for_leases: primary.pauses_for_leases(),
            opening: KeyOpening::at(server, urls, denial.as_ref()),
            mixed_settings: status.map(|it| mixed_settings(primary, it)).unwrap_or_default(),
            keys,
        }
    });
    Probe { denial, primary: at_primary }
}

/// The keys among which each shard of a cluster finds its test key.
pub(super) fn candidate_keys(user: &AclUser) -> Vec<Vec<u8>> {
    (0..CANDIDATE_KEYS).map(|n| [&user.key, format!("-{n}").as_bytes()].concat()).collect()
}

/// The candidates that belong to `shard`. It has none if it has hardly a slot, or if a hash tag in
/// the prefix avoids it.
fn keys_of(shard: &Server, user: &AclUser) -> Vec<Vec<u8>> {
    let candidates = candidate_keys(user);
    let reads: Vec<_> = candidates.iter().map(|key| [b"GET", &key[..]]).collect();
    let replies = shard.commands(&reads).unwrap_or_default();
    candidates.into_iter().zip(replies).filter(|it| it.1.is_ok()).map(|it| it.0).collect()
}

/// This takes up to a second, so it runs only for `always_pause`, or if a proxy may have composed
/// the reply to INFO.
fn has_growing_uptime(server: &Server, url: &UrlSummary, facts: &Facts) -> Option<bool> {
    const UPTIME: &str = "uptime_in_seconds:";
    let first = info_field(&facts.info, UPTIME)?;
    if !url.deployment.always_pauses() && facts.field("master_replid").is_some() {
        return None;
    }
    let deadline = Instant::now() + UPTIME_GROWS_WITHIN;
    loop {
        let is_last = Instant::now() >= deadline;
        let info = text_of(&server.command(&["INFO", "server"]).ok()?)?;
        let has_grown = info_field(&info, UPTIME)? != first;
        if has_grown || is_last {
            return Some(has_grown);
        }
        std::thread::sleep(UPTIME_POLL_INTERVAL);
    }
}
