//! Manual replication and promotion, without Sentinel or Cluster.

use std::time::Duration;

use super::{Builder, Server};
use crate::admin::field;
use crate::wait::until;
use crate::{PATIENCE, Reply};

/// The timeout of one poll, needed because a paused or starting server does not reply.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Server {
    /// Starts a replica of `primary` and waits until it is in sync.
    #[must_use]
    pub fn replica_of(primary: &Self) -> Self {
        Self::builder().replica_of(primary)
    }

    /// Makes the server a replica of `primary` and waits until it is in sync. The role survives a
    /// restart, and clients stay connected.
    pub fn follow(&self, primary: &Self) {
        let port = primary.port().to_string();
        self.must(&["REPLICAOF", "127.0.0.1", &port]);
        self.must(&["CONFIG", "REWRITE"]);
        self.wait_until_linked(primary);
    }

    /// Waits until the server is an in-sync replica of `primary`.
    pub fn wait_until_linked(&self, primary: &Self) {
        until(&format!("{self:?} follows {primary:?}"), || self.is_linked(primary));
    }

    /// Waits until the server has every write of `primary`.
    pub fn wait_until_caught_up(&self, primary: &Self) {
        let offset =
            |server: &Self| server.replication().map(|info| field(&info, "master_repl_offset"));
        until(&format!("{self:?} has all writes of {primary:?}"), || {
            let (own, wanted) = (offset(self)?, offset(primary)?);
            (own == wanted).then_some(()).ok_or_else(|| format!("offset {own:?} of {wanted:?}"))
        });
    }

    /// Checks that all other `servers` are in-sync replicas of this one.
    pub(crate) fn is_followed_by<'a>(
        &self,
        servers: impl Iterator<Item = &'a Self>,
    ) -> Result<(), String> {
        servers.filter(|it| it.port() != self.port()).try_for_each(|it| it.is_linked(self))
    }

    /// Checks that the server is an in-sync replica of `primary`. The error has its `INFO` reply.
    pub(crate) fn is_linked(&self, primary: &Self) -> Result<(), String> {
        let (port, info) = (primary.port().to_string(), self.replication()?);
        let is = |name, value: &str| field(&info, name).as_deref() == Some(value);
        let linked = is("role", "slave")
            && is("master_port", &port)
            && is("master_link_status", "up")
            && is("master_sync_in_progress", "0");
        // Ask the primary too: a replica may briefly report a link that the primary has closed.
        let listed = format!("port={},state=online", self.port());
        let known = linked && primary.replication()?.contains(&listed);
        known.then_some(()).ok_or(info)
    }

    /// Stops replication. The server stays a replica and keeps its data until
    /// [`follow`](Self::follow) or [`promote`](Self::promote).
    pub fn fall_behind(&self) {
        // No server listens on port 1.
        self.must(&["REPLICAOF", "127.0.0.1", "1"]);
    }

    /// Breaks the link to `primary` until [`catch_up`](Self::catch_up), without changing
    /// `REPLICAOF`.
    pub fn lose_touch(&self, primary: &Self) {
        // A wrong user makes every reconnection fail.
        self.must(&["CONFIG", "SET", "masteruser", "nobody"]);
        self.must(&["CONFIG", "SET", "masterauth", "wrong"]);
        primary.must(&["CLIENT", "KILL", "TYPE", "replica"]);
    }

    /// Restores the link to the current primary.
    pub fn catch_up(&self) {
        for name in ["masteruser", "masterauth"] {
            // A Sentinel that reconfigures the server closes its connections, so retry.
            let reply = until("the server answers", || self.ask(&["CONFIG", "SET", name, ""]));
            assert!(!reply.is_error(), "{self:?} refused to reset {name}: {reply:?}");
        }
    }

    /// Makes a replica a primary (`REPLICAOF NO ONE`). The new role survives a restart. The old
    /// primary stays a primary, and unreplicated writes are lost.
    pub fn promote(&self) {
        self.must(&["REPLICAOF", "NO", "ONE"]);
        self.must(&["CONFIG", "REWRITE"]);
    }

    /// Swaps roles with a replica without losing writes (`FAILOVER`), and waits for completion. The
    /// clients of both stay connected.
    pub fn failover_to(&self, replica: &Self) {
        replica.wait_until_linked(self);
        let port = replica.port().to_string();
        self.must(&["FAILOVER", "TO", "127.0.0.1", &port]);
        self.wait_until_linked(replica);
        for server in [self, replica] {
            server.must(&["CONFIG", "REWRITE"]);
        }
    }

    /// Whether the server reports the role of primary, which a replaced primary may still do.
    #[must_use]
    pub fn is_primary(&self) -> bool {
        until("the server tells its role", || self.says_primary())
    }

    pub(crate) fn says_primary(&self) -> Result<bool, String> {
        Ok(field(&self.replication()?, "role").as_deref() == Some("master"))
    }

    /// The replication id (`master_replid`), which changes with every promotion and restart.
    #[must_use]
    pub fn history(&self) -> String {
        let info = until("the server tells its history", || self.replication());
        field(&info, "master_replid").unwrap_or_else(|| panic!("no master_replid in {info}"))
    }

    /// Whether the server is a primary or an in-sync replica.
    pub(crate) fn is_in_sync(&self) -> Result<bool, String> {
        let info = self.replication()?;
        let is = |name, value: &str| field(&info, name).as_deref() == Some(value);
        Ok(is("role", "master") || is("master_link_status", "up"))
    }

    fn replication(&self) -> Result<String, String> {
        let reply = self.ask(&["INFO", "replication"])?;
        reply.text().ok_or_else(|| format!("{self:?} answered INFO with {reply:?}"))
    }

    /// Sends a command on a new connection, because a role change closes existing ones.
    pub(crate) fn ask(&self, args: &[&str]) -> Result<Reply, String> {
        self.ask_within(TIMEOUT, args)
    }

    fn ask_within(&self, timeout: Duration, args: &[&str]) -> Result<Reply, String> {
        let asked = self.connect().and_then(|admin| admin.try_cmd_within(timeout, args));
        asked.map_err(|error| format!("{self:?} does not answer {}: {error}", args.join(" ")))
    }

    /// Like [`ask`](Self::ask), but waits for [`PATIENCE`] and panics on an error.
    pub(crate) fn must(&self, args: &[&str]) -> Reply {
        match self.ask_within(PATIENCE, args) {
            Ok(Reply::Error(error)) => panic!("{self:?} refused {}: {error}", args.join(" ")),
            Ok(reply) => reply,
            Err(error) => panic!("{error}"),
        }
    }
}

/// Asks each running witness for a port. If all name the same, returns the server with that port.
pub(crate) fn named_by_all<'a>(
    witnesses: &[Server],
    servers: &'a [Server],
    ask_port: impl Fn(&Server) -> Result<u16, String>,
) -> Result<&'a Server, String> {
    let awake = witnesses.iter().filter(|witness| witness.is_awake());
    let mut ports = awake.map(ask_port).collect::<Result<Vec<_>, _>>()?;
    ports.dedup();
    let named = servers.iter().find(|server| ports == [server.port()]);
    named.ok_or_else(|| format!("those that run name the ports {ports:?}"))
}

impl Builder {
    /// Starts a replica of `primary`, with the primary's binary, and waits until it is in sync.
    #[must_use]
    pub fn replica_of(self, primary: &Server) -> Server {
        let server = self.start_program(&primary.binary());
        server.follow(primary);
        server
    }
}
