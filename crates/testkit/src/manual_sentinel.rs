//! A Sentinel that names whichever primary the test chooses.

use std::net::SocketAddr;

use crate::wait::patient;
use crate::{Sentinels, Server};

/// One Sentinel that never starts a failover or reconfigures a server, so that a test can change
/// the servers' roles by hand and in any order.
#[derive(Debug)]
pub struct ManualSentinel(Server);

impl ManualSentinel {
    /// Starts a Sentinel that names `primary`.
    #[must_use]
    pub fn start(primary: SocketAddr) -> Self {
        let sentinel = Self(Server::builder().sentinel().start());
        sentinel.name(primary);
        sentinel
    }

    /// Names another primary. No message announces it: clients find it when they reconnect.
    pub fn name(&self, primary: SocketAddr) {
        let (service, port) = (Sentinels::SERVICE, primary.port().to_string());
        // The first call has nothing to remove.
        let _ = self.0.ask(&["SENTINEL", "REMOVE", service]);
        // One Sentinel cannot reach a quorum of two.
        self.0.must(&["SENTINEL", "MONITOR", service, &primary.ip().to_string(), &port, "2"]);
        for command in ["SLAVEOF", "REPLICAOF"] {
            self.0.must(&["SENTINEL", "SET", service, "rename-command", command, "DISABLED"]);
        }
    }

    /// Waits until the Sentinel lists `count` replicas.
    pub fn wait_for_replicas(&self, count: usize) {
        let listed = || self.0.admin().cmd(&["SENTINEL", "REPLICAS", Sentinels::SERVICE]);
        crate::eventually(|| listed().parts().len() == count);
    }

    /// Swaps the roles of `primary` and `replica` with `FAILOVER`, and names `replica`.
    pub fn fail_over(&self, primary: &Server, replica: &Server) {
        primary.failover_to(replica);
        self.name(replica.address());
    }

    /// [`bare_url`](Self::bare_url), made [`patient`]. Further parameters follow with `&`.
    #[must_use]
    pub fn url(&self) -> String {
        patient(self.bare_url())
    }

    /// `redis+sentinel://host/service/0`.
    #[must_use]
    pub fn bare_url(&self) -> String {
        format!("redis+sentinel://{}/{}/0", self.0.address(), Sentinels::SERVICE)
    }
}
