//! Notices a single server's URL that leads to one shard of a cluster, and so to only some locks.

use crate::exit::fault_of;
use crate::report;
use redismutex::blocking::{RedisMutex, Server};
use redismutex::{Error, Value};
use redismutex_core::protocol::{Fault, era_of};

const SLOTS: u16 = 16384;
/// The distance between the slots that are tried if this user may not read the slot map.
const SLOT_STEP: usize = 128;

/// The fault and its remedy, if the URL of `mutex` names one shard of several as a single server.
pub(crate) fn fault(mutex: &RedisMutex) -> Option<String> {
    let address = mutex.address();
    let scheme = if address.starts_with("rediss") { "rediss" } else { "redis" };
    let is_single = !address.contains("+cluster:") && !address.contains("+sentinel:");
    (is_single && mutex.servers().ok()?.iter().any(is_one_of_several)).then(|| {
        format!(
            "the URL reaches only one shard of a cluster, so the locks of the other shards can be \
             neither seen nor taken: write {scheme}+cluster:// in the URL"
        )
    })
}

pub(crate) fn warn(mutex: &RedisMutex) {
    if let Some(fault) = fault(mutex) {
        report::warn(&fault, false);
    }
}

fn is_one_of_several(server: &Server) -> bool {
    // Every user may run HELLO, so a single server gets no entry in its ACL log.
    let may_be_node = match server.command(&["HELLO"]) {
        Ok(Value::List(fields)) => fields.iter().any(|field| field.bytes() == Some(b"cluster")),
        other => !matches!(other, Err(Error::Unavailable { .. })),
    };
    if !may_be_node {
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
