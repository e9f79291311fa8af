//! What the command line may know of a URL.

use super::TopologyKind;
use crate::net::config::{AccessConfig, Endpoint, ServerAddress, Topology};
use redismutex_core::Deployment;

/// A parsed URL without its secrets.
#[derive(Clone, Debug)]
pub struct UrlSummary {
    /// The URL without logins and parameters.
    pub address: String,
    /// How the servers are found.
    pub kind: TopologyKind,
    /// The `host:port` of the server, or of each Sentinel or seed. A Unix socket has none.
    pub hosts: Vec<String>,
    /// The number of the database.
    pub database: u32,
    /// The ACL user of the servers, if the URL names one.
    pub user: Option<String>,
    /// Whether it has a password, for the servers or for Sentinels.
    pub has_password: bool,
    /// Whether any connection uses TLS.
    pub is_encrypted: bool,
    /// The parameters about restarts and failovers.
    pub deployment: Deployment,
}

impl UrlSummary {
    /// Parses a URL, and reads none of the files that it names.
    ///
    /// # Errors
    /// A message that repeats nothing of the URL.
    pub fn parse(url: &str) -> Result<Self, String> {
        Topology::parse(url).map(|mut topology| Self::of(&mut topology))
    }

    pub(crate) fn of(topology: &mut Topology) -> Self {
        let (kind, hosts) = match &*topology {
            Topology::Standalone(ServerAddress { endpoint: Endpoint::Tcp(host), .. }) => {
                (TopologyKind::Standalone, std::slice::from_ref(host))
            }
            Topology::Standalone(_) => (TopologyKind::Unix, &[][..]),
            Topology::Sentinel { hosts, .. } => (TopologyKind::Sentinel, &hosts[..]),
            Topology::Cluster { hosts, .. } => (TopologyKind::Cluster, &hosts[..]),
        };
        let hosts = hosts.iter().map(ToString::to_string).collect();
        let address = topology.to_string();
        let for_sentinels =
            matches!(&topology, Topology::Sentinel { login, .. } if login.password.is_some());
        let access = topology.access_mut();
        let has_password = for_sentinels || access.login.password.is_some();
        let is_encrypted = access.tls_settings().next().is_some();
        let user = access.login.user.clone().filter(|user| !user.is_empty());
        let AccessConfig { database, deployment, .. } = *access;
        Self { address, kind, hosts, database, user, has_password, is_encrypted, deployment }
    }
}
