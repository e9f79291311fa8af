//! The settings of a `Plan` for its final recovery, and for a cluster whose addresses change.

use super::{FaultMix, Plan};

/// The kind of hosts in a cluster's URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UrlHosts {
    /// The first address of each node.
    Addresses,
    /// One name, which leads to any living node.
    OneName,
    /// A name for each node, which follows it to a new address.
    NamePerNode,
}

impl Plan {
    /// In a third of the runs, a replica has to acknowledge each lease.
    pub(super) fn cluster(self) -> Self {
        // No other choice uses this prime.
        let acknowledged_by = u32::from(self.seed % 109 % 3 == 2);
        Self { acknowledged_by, ..self.with_nodes() }
    }

    /// Three clusters of five have three to five nodes, and names in their URL. The others have two
    /// nodes, so that a slot often returns to its former owner.
    fn with_nodes(self) -> Self {
        // No other choice uses this prime.
        let choice = (self.seed % 83) as usize;
        if choice < 33 || self.without.is_some() {
            return self.several(FaultMix::Slots, 2);
        }
        let url_hosts = match choice.is_multiple_of(2) {
            true => UrlHosts::OneName,
            false => UrlHosts::NamePerNode,
        };
        Self { url_hosts, ..self.several(FaultMix::Slots, 3 + choice % 3) }
    }

    /// Whether all nodes of a cluster may get new addresses, because a name still leads to them.
    pub fn has_changing_addresses(&self) -> bool {
        self.url_hosts != UrlHosts::Addresses
    }

    /// Whether a process keeps its mutex after its work, for the recovery. Some exit instead, so
    /// that watchdogs also have to end while a fault delays their releases.
    pub(crate) fn stays_for_recovery(&self, process: usize) -> bool {
        let exits = process % 3 == 1 && self.seed % 89 % 2 == 1;
        self.ends_with_recovery && !exits
    }
}
