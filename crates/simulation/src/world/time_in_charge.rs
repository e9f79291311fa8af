//! What shows a client for how long a primary has been in charge: the ages of its replicas'
//! connections, and the time since each Sentinel switched to it.
//!
//! Some runs with Sentinels have late clients. Their workers rest for up to a minute, so the first
//! client of a new primary may come long after the promotion.

use crate::time::{Nanos, SECOND};
use crate::world::World;
use crate::world::message::Call;
use crate::world::server::Server;
use redismutex_testkit::Reply;
use std::time::Duration;

/// A primary that has been in charge for longer than this shortens its failover pause.
const MARGIN: Nanos = 15 * SECOND;

impl World {
    /// Points the Sentinels at the primary. An isolated one switches when its partition ends.
    pub(crate) fn switch_sentinels(&mut self) {
        let mut named_at = [self.now; 3];
        if let Some(split) = &self.split
            && let Some(sentinel) = split.sentinel
        {
            named_at[sentinel] = split.until;
        }
        self.server_mut().named_at = named_at;
    }

    /// A Sentinel's `role-reported-time` for the primary that it names. A restart of the primary
    /// does not reset it.
    pub(crate) fn named_for(&self, sentinel: usize, primary: usize) -> Duration {
        Duration::from_nanos(self.now.saturating_sub(self.servers[primary].named_at[sentinel]))
    }

    /// Lets the replicas of `server` connect anew, and `server` too if it is a replica.
    pub(crate) fn relink(&mut self, server: usize) {
        let is_affected = |it: &&mut Server| it.number == server || it.follows == Some(server);
        self.servers.iter_mut().filter(is_affected).for_each(|it| it.linked_at = self.now);
    }

    /// Runs `CLIENT LIST TYPE replica`. An age is the difference of two times in whole seconds.
    pub(crate) fn list_replicas(&mut self, server: usize, call: &Call) -> Reply {
        let primary = &self.servers[server];
        let seconds = |time: Nanos| primary.us(time.min(self.now)) / 1_000_000;
        let age = |it: &Server| seconds(self.now) - seconds(it.linked_at.max(primary.ready_at()));
        let replicas = self.servers.iter().filter(|it| self.lists(server, it.number));
        let ages: Vec<_> = replicas.map(age).collect();
        let is_late = ages.iter().min().is_some_and(|age| age * SECOND > MARGIN);
        self.tally.late_clients += u64::from(is_late && self.promoted_at > 0);
        let server = &mut self.servers[server];
        server.machine.change_replication(|it| it.replica_ages = ages);
        let reply = server.run(call);
        server.machine.change_replication(|it| it.replica_ages.clear());
        reply
    }
}
