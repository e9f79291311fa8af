//! Checks that an address announced by Sentinels or a cluster leads to the intended server.
//!
//! Addresses are reused, for example by pods, and mean different hosts on the two sides of a NAT.
//! The hosts of the URL define which deployment is meant.

use super::warnings::Warnings;
use crate::net::config::{Endpoint, HostPort, ServerAddress};
use crate::net::connection::Connection;
use redismutex_core::engine::handshake::replies::{optional_text, sent, text, unless_refused};
use redismutex_core::engine::sync::{Mutex, lock};
use redismutex_core::engine::{Connection as _, Reply};
use redismutex_core::protocol::Fault;
use std::collections::BTreeSet;

const NO_NODE_IDS: &str = "the server refuses CLUSTER NODES: a node of another cluster at an \
                           announced address is not noticed and may grant a lock twice";

/// Which server a new connection must reach. An announced address may lead to a different one.
pub(crate) enum ExpectedServer<'a> {
    /// Any server: the URL names the address.
    Any,
    Primary(PrimaryIds),
    Node(&'a ClusterMembers),
}

const CLUSTER_NODES: &[&str] = &["CLUSTER", "NODES"];

impl ExpectedServer<'_> {
    /// The command whose reply `verify` needs, so that it can travel with the handshake.
    pub(crate) fn question(&self) -> Option<&'static [&'static str]> {
        matches!(self, Self::Node(_)).then_some(CLUSTER_NODES)
    }

    pub(crate) async fn verify(
        &self,
        connection: &Connection,
        address: &ServerAddress,
        answer: Option<Reply>,
        warnings: &Warnings,
    ) -> Result<(), Fault> {
        match (self, connection.server()) {
            (Self::Node(members), _) => {
                let nodes = answer.unwrap_or_else(|| connection.command(CLUSTER_NODES));
                members.verify(nodes, address, warnings).await
            }
            (Self::Primary(ids), Some(run_id)) => ids.verify(connection, run_id).await,
            // Without a run id there is nothing to check. The engine warns that `INFO` is refused.
            _ => Ok(()),
        }
    }

    /// The scheme of a URL that encrypts the connection to this server.
    pub(crate) fn tls_scheme(&self) -> &'static str {
        match self {
            Self::Any => "rediss",
            Self::Primary(_) => "rediss+sentinel",
            Self::Node(_) => "rediss+cluster",
        }
    }

    /// A hint about the source of an announced address, for error messages. `None` if the URL names
    /// the address.
    pub(crate) fn origin(&self, address: &ServerAddress) -> Option<&'static str> {
        match self {
            Self::Primary(_) => Some(
                "the Sentinels announce this address; if that server runs, check `sentinel \
                 monitor`, replica-announce-ip and replica-announce-port for NAT or port mapping",
            ),
            Self::Node(_) if address.access.remap().is_some() => {
                Some("address_remap returned this address for one that the cluster announces")
            }
            Self::Node(members) if members.seed_at(address).is_none() => Some(
                "the cluster announces this address; if that server runs, check \
                 cluster-announce-ip and cluster-announce-port for NAT or port mapping",
            ),
            _ => None,
        }
    }
}

/// The ids by which we recognize the primary that the Sentinels mean.
pub(crate) struct PrimaryIds {
    /// The primary's run id according to each Sentinel. Empty after a failover, until the Sentinels
    /// have read `INFO` from the new primary.
    pub(crate) run_ids: Vec<String>,
    pub(crate) sentinel_ids: Vec<String>,
}

impl PrimaryIds {
    async fn verify(&self, connection: &Connection, run_id: &str) -> Result<(), Fault> {
        if self.run_ids.is_empty() || self.run_ids.iter().any(|id| id == run_id) {
            return Ok(());
        }
        // A restart changes the run id. Sentinels take up to ten seconds to learn the new one, and
        // holders cannot wait that long to restore their locks. But a Sentinel reconnects within a
        // second, with its id in its client name, so look for that name.
        let clients = connection.command(&["CLIENT", "LIST", "TYPE", "pubsub"]);
        let clients = optional_text(clients).await?.unwrap_or_default();
        let mut prefixes = self.sentinel_ids.iter().filter_map(|id| id.get(..8));
        if prefixes.any(|prefix| clients.contains(&format!(" name=sentinel-{prefix}-"))) {
            return Ok(());
        }
        Err(Fault::not_sent(
            "its run id is not the one that the Sentinels know: it has just restarted, or is \
             another server than their primary",
        ))
    }
}

/// Tells the nodes of our cluster from those of another cluster.
pub(crate) struct ClusterMembers {
    seeds: Vec<HostPort>,
    known: Mutex<KnownNodes>,
}

#[derive(Default)]
struct KnownNodes {
    /// The node ids in the last reply to CLUSTER NODES from a member.
    ids: BTreeSet<String>,
    /// The seeds (hosts of the URL) that were cluster members when last connected to.
    seeds: Vec<HostPort>,
}

impl ClusterMembers {
    pub(crate) fn new(seeds: Vec<HostPort>) -> Self {
        Self { seeds, known: Mutex::default() }
    }

    fn seed_at(&self, address: &ServerAddress) -> Option<&HostPort> {
        self.seeds
            .iter()
            .find(|seed| matches!(&address.endpoint, Endpoint::Tcp(host) if host == *seed))
    }

    async fn verify(
        &self,
        nodes: Reply,
        address: &ServerAddress,
        warnings: &Warnings,
    ) -> Result<(), Fault> {
        let nodes = sent(nodes).await;
        // A single server refuses the slot map too, and that error names the remedy.
        let is_single = nodes.as_ref().is_err_and(Fault::is_outside_cluster);
        let nodes = unless_refused(nodes)?.as_ref().and_then(text);
        let seed = self.seed_at(address);
        if !self.admit(nodes.as_deref().unwrap_or_default(), seed) {
            return Err(Fault::not_sent(match seed {
                Some(_) => "it is not in the same cluster as the other hosts of the URL",
                None => "the server there is not a node of this cluster",
            }));
        }
        if nodes.is_none() && !is_single {
            warnings.once(NO_NODE_IDS, address);
        }
        Ok(())
    }

    /// Whether the server that answered CLUSTER NODES with `nodes` is a member.
    ///
    /// A member must list a known node other than itself. Its own id proves nothing: a new node has
    /// an unknown id, and a node keeps its id when it is reset and joins another cluster. A seed (a
    /// host of the URL) in a different cluster is accepted only if no other seed is a member. Its
    /// nodes then replace the known nodes.
    fn admit(&self, nodes: &str, seed: Option<&HostPort>) -> bool {
        // <id> <address> <flags> <primary> <ping> <pong> <epoch> <link> <slots>...
        let nodes: Vec<Vec<_>> = nodes.lines().map(|line| line.split(' ').collect()).collect();
        let has_slots = nodes.iter().any(|node| node.len() > 8);
        let KnownNodes { ids, seeds } = &mut *lock(&self.known);
        let is_known = |node: &Vec<&str>| {
            let is_itself = node.get(2).is_some_and(|flags| flags.contains("myself"));
            ids.contains(node[0]) && (!is_itself || ids.len() == 1)
        };
        seeds.retain(|other| Some(other) != seed);
        // After `CLUSTER RESET` a seed has no slots and grants nothing, so it is accepted without
        // replacing the known nodes.
        let is_reset = !nodes.is_empty() && !has_slots;
        let is_member = ids.is_empty()
            || nodes.iter().any(is_known)
            || (seed.is_some() && (seeds.is_empty() || is_reset));
        if is_member && has_slots {
            *ids = nodes.iter().map(|node| node[0].to_owned()).collect();
            seeds.extend(seed.cloned());
        }
        is_member
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reply to CLUSTER NODES from the first of these nodes.
    fn nodes(ids: &[&str]) -> String {
        let flags = |id| if id == ids[0] { "myself,master" } else { "master" };
        ids.iter().map(|id| format!("{id} h:1@2 {} - 0 0 1 connected 7\n", flags(*id))).collect()
    }

    #[test]
    fn node_is_a_member_if_it_lists_another_member() {
        let members = ClusterMembers::new(Vec::new());
        let seeds = [1, 2].map(|port| HostPort { host: "h".into(), port });
        let [one, two] = seeds.each_ref().map(Some);
        assert!(members.admit(&nodes(&["a"]), one));
        assert!(members.admit(&nodes(&["a"]), None), "the only node, by another address");
        assert!(members.admit(&nodes(&["b", "a"]), None), "a new node");
        assert!(!members.admit(&nodes(&["x", "y"]), None));
        assert!(!members.admit(&nodes(&["b", "x"]), None), "it moved to another cluster");
        assert!(!members.admit("", None), "it refuses CLUSTER NODES");
        assert!(members.admit("z h:1@2 myself,master - 0 0 0 connected\n", two));
        assert!(members.admit(&nodes(&["a", "b"]), None), "a reset seed changes nothing");
        assert!(!members.admit(&nodes(&["x", "y"]), two), "the seeds disagree");
        assert!(members.admit(&nodes(&["x", "y"]), one));
        assert!(!members.admit(&nodes(&["a", "b"]), None), "the seed decides");
    }
}
