//! Checks that an address announced by Sentinels or a cluster leads to the intended server.
//!
//! Addresses are reused, for example by pods, and mean different hosts on the two sides of a NAT.
//! The hosts of the URL define which deployment is meant.

use super::members::ClusterMembers;
use super::warnings::Warnings;
use crate::net::config::ServerAddress;
use crate::net::connection::Connection;
use redismutex_core::engine::handshake::replies::optional_text;
use redismutex_core::engine::{Connection as _, Reply};
use redismutex_core::protocol::Fault;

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

    /// Adds the source of an announced address to the `fault` of an attempt to connect there.
    pub(crate) fn with_origin(&self, fault: Fault, address: &ServerAddress) -> Fault {
        let origin = match self {
            Self::Primary(_) => {
                "the Sentinels announce this address as the primary; hint: if it is down, wait for \
                 the failover; otherwise check `sentinel monitor`, replica-announce-ip and \
                 replica-announce-port for NAT or port mapping"
            }
            Self::Node(_) if address.access.remap().is_some() => {
                "address_remap returned this address for one that the cluster announces"
            }
            Self::Node(members) if !members.is_seed(address) => {
                "the cluster announces this address; hint: if that node is down, restart it or \
                 wait for a failover; otherwise check cluster-announce-ip and \
                 cluster-announce-port for NAT or port mapping"
            }
            _ => return fault,
        };
        fault.and(&Fault::not_sent(origin))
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
