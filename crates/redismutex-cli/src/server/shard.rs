//! Notices a single server's URL that leads to a node of a cluster. With several shards it reaches
//! only some locks, and with one it gets no failover pause.

use super::slots::SLOTS;
use crate::exit::fault_of;
use crate::report;
use redismutex::blocking::{RedisMutex, Server};
use redismutex::unstable::{TopologyKind, UrlSummary};
use redismutex::{Error, Value};
use redismutex_core::protocol::{Fault, era_of};

/// The distance between the slots that are tried if this user may not read the slot map.
const SLOT_STEP: usize = 128;

/// The fault and its remedy, if the URL of `mutex` names one shard of several as a single server.
pub(crate) fn fault(mutex: &RedisMutex) -> Option<String> {
    let urls = redismutex::unstable::urls(mutex);
    let scheme = cluster_scheme(urls.first()?);
    (urls.iter().all(is_single) && mutex.servers().ok()?.iter().any(is_one_of_several)).then(|| {
        format!(
            "the URL reaches only one shard of a cluster, so the locks of the other shards can be \
             neither seen nor taken: write {scheme} in the URL"
        )
    })
}

pub(crate) fn warn(mutex: &RedisMutex) {
    if let Some(fault) = fault(mutex) {
        report::warn(&fault, false);
    }
}

/// The scheme for a cluster that has the TLS setting of `url`.
pub(crate) fn cluster_scheme(url: &UrlSummary) -> &'static str {
    if url.is_encrypted { "rediss+cluster://" } else { "redis+cluster://" }
}

/// Whether `url` names `server` as a single server, although it is a cluster's only shard.
pub(crate) fn is_only_shard(url: &UrlSummary, server: &Server) -> bool {
    if !is_single(url) || !may_be_node(server) {
        return false;
    }
    // A sharding proxy shows no map, or one of several shards.
    let has_one_primary = match server.command(&["CLUSTER", "SLOTS"]) {
        Ok(map) => first_slots(&map).len() == 1,
        Err(error) => {
            fault_of(&error).is_some_and(Fault::is_acl_denial) && says_cluster(server) == Some(true)
        }
    };
    // A single server that only emulates a cluster accepts keys of several slots.
    has_one_primary && server.command(&[b"EXISTS".to_vec(), era_of(0), era_of(1)]).is_err()
}

/// Every user may run HELLO, so a single server gets no entry in its ACL log.
pub(crate) fn may_be_node(server: &Server) -> bool {
    says_cluster(server) != Some(false)
}

/// Whether HELLO shows the mode of a cluster. `None` if the server refuses that command.
fn says_cluster(server: &Server) -> Option<bool> {
    match server.command(&["HELLO"]) {
        Ok(Value::List(fields)) => Some(fields.iter().any(|it| it.bytes() == Some(b"cluster"))),
        Err(Error::Unavailable { .. }) => Some(false),
        _ => None,
    }
}

fn is_single(url: &UrlSummary) -> bool {
    matches!(url.kind, TopologyKind::Standalone | TopologyKind::Unix)
}

fn is_one_of_several(server: &Server) -> bool {
    if !may_be_node(server) {
        return false;
    }
    let map = match server.command(&["CLUSTER", "SLOTS"]) {
        Ok(map) => Some(map),
        Err(error) if fault_of(&error).is_some_and(Fault::is_acl_denial) => None,
        Err(_) => return false,
    };
    let slots = map.as_ref().map_or_else(|| (0..SLOTS).step_by(SLOT_STEP).collect(), first_slots);
    if slots.len() < 2 {
        return false;
    }
    // A proxy may show the map of the cluster behind it, but it never redirects.
    let reads: Vec<_> = slots.into_iter().map(|slot| [b"GET".to_vec(), era_of(slot)]).collect();
    let replies = server.commands(&reads).unwrap_or_default();
    let mut faults = replies.iter().filter_map(|reply| fault_of(reply.as_ref().err()?));
    faults.any(|fault| fault.is_moved() || map.is_some() && fault.is_acl_denial())
}

/// One slot of each primary in a reply to CLUSTER SLOTS.
fn first_slots(map: &Value) -> Vec<u16> {
    let mut primaries = Vec::new();
    let mut slots = Vec::new();
    for range in map.list().unwrap_or_default() {
        if let Some([Value::Int(first), _, primary, ..]) = range.list()
            && !primaries.contains(&primary)
        {
            primaries.push(primary);
            slots.extend(u16::try_from(*first).ok().filter(|slot| *slot < SLOTS));
        }
    }
    slots
}
