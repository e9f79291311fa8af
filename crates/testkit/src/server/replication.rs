//! Primaries and replicas: who follows whom, and how that changes.
//!
//! Knows the replication commands and what `INFO replication` says. Must not know Sentinel or
//! Cluster, which change the same things by themselves.

use std::time::Duration;

use super::{Builder, Server};
use crate::Reply;
use crate::admin::field;
use crate::wait::until;

/// For one question. A server that is paused or starting gives no answer.
const PATIENCE: Duration = Duration::from_secs(5);

impl Server {
    /// Starts a server like `primary` that follows it, and waits until it has all the data.
    #[must_use]
    pub fn replica_of(primary: &Self) -> Self {
        Self::builder().replica_of(primary)
    }

    /// Makes the server a replica of `primary`, also after a restart, and waits until it has all
    /// the data. Its clients stay connected.
    pub fn follow(&self, primary: &Self) {
        let port = primary.port().to_string();
        self.must(&["REPLICAOF", "127.0.0.1", &port]);
        self.must(&["CONFIG", "REWRITE"]);
        self.wait_until_linked(primary);
    }

    /// Waits until the server is a replica of `primary` and has all the data.
    pub fn wait_until_linked(&self, primary: &Self) {
        until(&format!("{self:?} follows {primary:?}"), || self.is_linked(primary));
    }

    /// Whether all of `servers` but this one are its replicas and have all the data.
    pub(crate) fn is_followed_by<'a>(
        &self,
        servers: impl Iterator<Item = &'a Self>,
    ) -> Result<(), String> {
        servers.filter(|it| it.port() != self.port()).try_for_each(|it| it.is_linked(self))
    }

    /// Whether the server is a replica of `primary` and has all the data; else what it says.
    pub(crate) fn is_linked(&self, primary: &Self) -> Result<(), String> {
        let (port, info) = (primary.port().to_string(), self.replication()?);
        let is = |name, value: &str| field(&info, name).as_deref() == Some(value);
        let linked = is("role", "slave")
            && is("master_port", &port)
            && is("master_link_status", "up")
            && is("master_sync_in_progress", "0");
        // A link may look up for a moment to a primary that has already let go of it.
        let listed = format!("port={},state=online", self.port());
        let known = linked && primary.replication()?.contains(&listed);
        known.then_some(()).ok_or(info)
    }

    /// Lets a replica hear no more of its primary. It stays a replica and keeps its data, until it
    /// is told to [`follow`](Self::follow) or to [`promote`](Self::promote).
    pub fn fall_behind(&self) {
        // Nobody listens there.
        self.must(&["REPLICAOF", "127.0.0.1", "1"]);
    }

    /// Lets a replica hear no more of `primary`, which it goes on to follow, until it may
    /// [`catch_up`](Self::catch_up).
    pub fn lose_touch(&self, primary: &Self) {
        // It is refused when it comes back.
        self.must(&["CONFIG", "SET", "masteruser", "nobody"]);
        self.must(&["CONFIG", "SET", "masterauth", "wrong"]);
        primary.must(&["CLIENT", "KILL", "TYPE", "replica"]);
    }

    /// Lets a replica hear of its primary again, whichever that is now.
    pub fn catch_up(&self) {
        self.must(&["CONFIG", "SET", "masteruser", ""]);
        self.must(&["CONFIG", "SET", "masterauth", ""]);
    }

    /// Makes a replica a primary (`REPLICAOF NO ONE`), also after a restart. Its old primary is
    /// told nothing and remains one; what had not arrived from there is lost.
    pub fn promote(&self) {
        self.must(&["REPLICAOF", "NO", "ONE"]);
        self.must(&["CONFIG", "REWRITE"]);
    }

    /// Changes roles with one of its replicas and loses nothing (`FAILOVER`, from Redis 6.2 on).
    /// Waits until that is done. Clients of both stay connected.
    pub fn failover_to(&self, replica: &Self) {
        replica.wait_until_linked(self);
        let port = replica.port().to_string();
        self.must(&["FAILOVER", "TO", "127.0.0.1", &port]);
        self.wait_until_linked(replica);
        for server in [self, replica] {
            server.must(&["CONFIG", "REWRITE"]);
        }
    }

    /// Whether it says that it is a primary. A former one may still say so.
    #[must_use]
    pub fn is_primary(&self) -> bool {
        self.says_primary().unwrap_or_else(|error| panic!("{error}"))
    }

    pub(crate) fn says_primary(&self) -> Result<bool, String> {
        Ok(field(&self.replication()?, "role").as_deref() == Some("master"))
    }

    /// The name of the history that its data belongs to (`master_replid`). It changes with every
    /// promotion and restart.
    #[must_use]
    pub fn history(&self) -> String {
        let info = self.replication().unwrap_or_else(|error| panic!("{error}"));
        field(&info, "master_replid").unwrap_or_else(|| panic!("no master_replid in {info}"))
    }

    /// Whether it is a primary, or a replica that has all the data.
    pub(crate) fn has_its_data(&self) -> Result<bool, String> {
        let info = self.replication()?;
        let is = |name, value: &str| field(&info, name).as_deref() == Some(value);
        Ok(is("role", "master") || is("master_link_status", "up"))
    }

    fn replication(&self) -> Result<String, String> {
        let reply = self.ask(&["INFO", "replication"])?;
        reply.text().ok_or_else(|| format!("{self:?} answered INFO with {reply:?}"))
    }

    /// Asks over a connection of its own: others are cut when a server changes its role.
    pub(crate) fn ask(&self, args: &[&str]) -> Result<Reply, String> {
        let asked = self.connect().and_then(|admin| admin.try_cmd_within(PATIENCE, args));
        asked.map_err(|error| format!("{self:?} does not answer {}: {error}", args.join(" ")))
    }

    /// Like [`ask`](Self::ask), for what cannot be refused.
    pub(crate) fn must(&self, args: &[&str]) -> Reply {
        match self.ask(args) {
            Ok(Reply::Error(error)) => panic!("{self:?} refused {}: {error}", args.join(" ")),
            Ok(reply) => reply,
            Err(error) => panic!("{error}"),
        }
    }
}

impl Builder {
    /// Like [`start`](Self::start), as a replica of `primary`, whose program it runs whatever
    /// flavor was named. Waits until it has all the data.
    #[must_use]
    pub fn replica_of(self, primary: &Server) -> Server {
        let server = self.start_program(&primary.binary);
        server.follow(primary);
        server
    }
}
