//! Which node of a cluster owns each slot, and the parts of a reply to CLUSTER SLOTS.

use crate::protocol::Value;
use crate::protocol::plain::RawCommand;
use std::collections::BTreeMap;

/// Scatters the order of `ranked_slots`. It is odd, so that each slot occurs exactly once, and it
/// spreads consecutive ranks evenly over the slots.
const SLOT_RANK_MULTIPLIER: u16 = 30_599;

/// CLUSTER SLOTS fills the map, and redirects and failures correct it.
#[derive(Default)]
pub(super) struct SlotMap {
    /// By the first slot of each range: its last slot, and the owner's address.
    ranges: BTreeMap<u16, (u16, String)>,
    /// Whether CLUSTER SLOTS has been answered or refused since the last sign of a change.
    pub(super) is_current: bool,
    /// Whether CLUSTER SLOTS has ever answered. Redirects alone do not show every owner.
    pub(super) was_loaded: bool,
}

impl SlotMap {
    /// Replaces the map. Each range is its first slot, its last slot and its owner.
    pub(super) fn load(&mut self, ranges: impl Iterator<Item = (u16, u16, String)>) {
        self.ranges.clear();
        self.ranges.extend(ranges.map(|(first, last, owner)| (first, (last, owner))));
        self.is_current = true;
        self.was_loaded = true;
    }

    /// Gives `slot` to `owner`. The other slots of its range stay, but may have moved too.
    pub(super) fn set_owner(&mut self, slot: u16, owner: String) {
        if let Some((&first, (last, former))) = self.range_of(slot) {
            if *former == owner {
                return;
            }
            let (last, former) = (*last, former.clone());
            if first < slot {
                self.ranges.insert(first, (slot - 1, former.clone()));
            }
            if slot < last {
                self.ranges.insert(slot + 1, (last, former));
            }
        }
        self.ranges.insert(slot, (slot, owner));
        self.is_current = false;
    }

    pub(super) fn replace_owner(&mut self, former: &str, successor: &str) {
        for (_, owner) in self.ranges.values_mut().filter(|(_, owner)| owner == former) {
            successor.clone_into(owner);
        }
    }

    fn range_of(&self, slot: u16) -> Option<(&u16, &(u16, String))> {
        self.ranges.range(..=slot).next_back().filter(|(_, (last, _))| slot <= *last)
    }

    pub(super) fn owner(&self, slot: u16) -> Option<&String> {
        self.range_of(slot).map(|(_, (_, owner))| owner)
    }

    /// The address of each range's owner.
    pub(super) fn owners(&self) -> impl Iterator<Item = &String> {
        self.ranges.values().map(|(_, owner)| owner)
    }

    pub(super) fn is_owner(&self, address: &str) -> bool {
        self.owners().any(|owner| owner == address)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    pub(super) fn first_slots(&self) -> Vec<u16> {
        self.ranges.keys().copied().collect()
    }

    /// A server's slots, in an order that all clients share. The first stores the server's failover
    /// pause. The order is scattered, so that moving either end of a range rarely changes the
    /// first.
    pub(super) fn ranked_slots(&self, address: &str) -> impl Iterator<Item = u16> + use<> {
        let owned = self.ranges.iter().filter(|(_, (_, owner))| owner == address);
        let owned: BTreeMap<_, _> = owned.map(|(first, (last, _))| (*first, *last)).collect();
        let count = owned.iter().map(|(first, last)| (*first..=*last).len()).sum();
        let is_owned = move |slot: &u16| {
            owned.range(..=slot).next_back().is_some_and(|(_, last)| slot <= last)
        };
        (0..=u16::MAX)
            .map(|rank| !rank.wrapping_mul(SLOT_RANK_MULTIPLIER))
            .filter(is_owned)
            .take(count)
    }
}

pub(crate) fn slots_command() -> RawCommand {
    [b"CLUSTER".to_vec(), b"SLOTS".to_vec()].into()
}

/// The `host:port` of each replica of `slot`, from a reply to CLUSTER SLOTS.
pub(crate) fn replicas_of_slot(reply: &Value, slot: u16) -> Vec<String> {
    let replicas = reply.list().unwrap_or_default().iter().find_map(|range| {
        let [first, last, _primary, replicas @ ..] = range.list()? else { return None };
        (first.count()?..=last.count()?).contains(&slot.into()).then_some(replicas)
    });
    replicas.unwrap_or_default().iter().filter_map(address_of).collect()
}

/// The `host:port` of a node in a reply to CLUSTER SLOTS. If the endpoint is `?` (a missing
/// hostname), the IP address in the metadata is used.
pub(super) fn address_of(node: &Value) -> Option<String> {
    let [endpoint, port, rest @ ..] = node.list()? else { return None };
    let (metadata, _) = rest.get(1).and_then(Value::list).unwrap_or_default().as_chunks();
    let ip = metadata.iter().find(|[key, _]| key.bytes() == Some(b"ip")).map(|[_, ip]| ip);
    let host = if endpoint.bytes() == Some(b"?") { ip.unwrap_or(endpoint) } else { endpoint };
    let host = String::from_utf8_lossy(host.bytes().unwrap_or_default());
    Some(format!("{host}:{}", port.count()?))
}
