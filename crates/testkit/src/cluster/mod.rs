//! A private Redis Cluster, with failovers and slot migrations.

mod migration;
mod nodes;
mod start;

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

pub use migration::SlotMigration;
use nodes::Node;
pub use start::Builder;

use crate::server::named_by_all;
use crate::wait::{patient, until};
use crate::{Server, random_key};

const SLOTS: u16 = 16384;
/// The slots in which the three primaries of a new cluster get their era records.
const HOME_SLOTS: [u16; 3] = [4337, 8675, 13013];

/// The mode of `CLUSTER FAILOVER`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failover {
    /// The replica coordinates with its primary, so no write is lost.
    Planned,
    /// `FORCE`: the other primaries elect the replica, so the old primary may be dead.
    Force,
    /// `TAKEOVER`: the replica promotes itself without an election.
    Takeover,
}

impl Failover {
    #[must_use]
    pub fn command(self) -> &'static [&'static str] {
        match self {
            Self::Planned => &["CLUSTER", "FAILOVER"],
            Self::Force => &["CLUSTER", "FAILOVER", "FORCE"],
            Self::Takeover => &["CLUSTER", "FAILOVER", "TAKEOVER"],
        }
    }
}

#[derive(Debug)]
pub struct Cluster {
    servers: Vec<Server>,
}

impl Cluster {
    /// Starts three primaries without replicas.
    #[must_use]
    pub fn start() -> Self {
        Self::builder().start()
    }

    #[must_use]
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// [`bare_url`](Self::bare_url), made [`patient`]. Further parameters follow with `&`.
    #[must_use]
    pub fn url(&self) -> String {
        patient(self.bare_url())
    }

    /// `redis+cluster://host1,host2,…` with all nodes.
    #[must_use]
    pub fn bare_url(&self) -> String {
        let hosts: Vec<_> = self.servers.iter().map(|one| one.address().to_string()).collect();
        format!("redis+cluster://{}", hosts.join(","))
    }

    /// All nodes, starting with the initial primaries.
    #[must_use]
    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    #[must_use]
    pub fn slot(&self, key: &str) -> u16 {
        let awake = self.servers.iter().find(|server| server.is_awake()).expect("a node runs");
        let slot = awake.must(&["CLUSTER", "KEYSLOT", key]).int();
        slot.and_then(|slot| u16::try_from(slot).ok()).expect("KEYSLOT answers a slot")
    }

    /// The primary that owns `slot`, even if it is dead. Waits until all running nodes agree.
    #[must_use]
    pub fn owner(&self, slot: u16) -> &Server {
        until(&format!("all nodes name one owner of slot {slot}"), || self.agreed_owner(slot))
    }

    #[must_use]
    pub fn owner_of_key(&self, key: &str) -> &Server {
        self.owner(self.slot(key))
    }

    /// A unique key in a slot of this primary. It is in none of the `HOME_SLOTS`, because no lock
    /// is granted while one of those moves.
    #[must_use]
    pub fn key_at(&self, primary: &Server) -> String {
        let slots = self.slots_of(primary);
        let fits = |slot| !HOME_SLOTS.contains(&slot) && slots.iter().any(|it| it.contains(&slot));
        let mut keys = std::iter::repeat_with(random_key).take(10_000);
        let key = keys.find(|key| fits(self.slot(key)));
        key.unwrap_or_else(|| panic!("{primary:?} has too few slots: {slots:?}"))
    }

    /// All nodes of `member`'s shard, the primary first.
    #[must_use]
    pub fn shard(&self, member: &Server) -> Vec<&Server> {
        let (nodes, own) = self.nodes_and_entry(member);
        let primary = own.primary.unwrap_or(own.id);
        let of_shard = |node: &&Node| node.id == primary || node.primary.as_ref() == Some(&primary);
        let mut members: Vec<&Node> = nodes.iter().filter(of_shard).collect();
        members.sort_by_key(|node| node.id != primary);
        members.iter().filter_map(|node| self.at_port(node.port)).collect()
    }

    /// Kills all nodes of a shard, so that no failover is possible.
    pub fn kill_shard(&self, member: &Server) {
        self.shard(member).into_iter().for_each(Server::kill9);
    }

    /// Stops replication from `primary`, so that a [`failover`](Self::failover) loses later writes.
    pub fn fall_behind(&self, primary: &Server) {
        self.shard(primary).into_iter().skip(1).for_each(|replica| replica.lose_touch(primary));
    }

    /// Promotes a replica of `primary`, and returns the new primary once all nodes agree.
    pub fn failover(&self, primary: &Server, how: Failover) -> &Server {
        // After an earlier failover, some nodes may still have the old roles.
        let replica = until(&format!("{primary:?} has a replica that runs"), || {
            let mut replicas = self.shard(primary).into_iter().skip(1);
            replicas.find(|server| server.is_awake()).ok_or_else(|| "none is known".to_string())
        });
        let slot = self.slots_of(primary).first().map(|slots| *slots.start());
        let slot = slot.unwrap_or_else(|| panic!("{primary:?} has no slots to take over"));
        let mut again = Instant::now();
        until(&format!("{replica:?} takes over from {primary:?}"), || {
            if replica.says_primary()? && self.agreed_owner(slot)?.port() == replica.port() {
                return Ok(replica);
            }
            // A busy machine may silently abort the failover, so ask again every 10 s.
            let mut answer = None;
            if !replica.says_primary()? && Instant::now() >= again {
                answer = Some(replica.ask(how.command())?);
                again = Instant::now() + Duration::from_secs(10);
            }
            Err(format!("{answer:?}"))
        })
    }

    /// Lets the running replicas replace a silent primary from now on, also in a stall.
    pub fn allow_automatic_failover(&self) {
        for server in self.servers.iter().filter(|server| server.is_awake()) {
            server.must(&["CONFIG", "SET", "cluster-replica-no-failover", "no"]);
        }
    }

    /// Lets another node take the slot of `key`, whose owner `old` was killed or paused.
    pub fn replacement_of(&self, old: &Server, key: &str) -> &Server {
        self.allow_automatic_failover();
        let slot = self.slot(key);
        until(&format!("a replica replaces {old:?}"), || {
            let owner = self.agreed_owner(slot)?;
            let replaced = owner.port() != old.port() && owner.says_primary()?;
            replaced.then_some(owner).ok_or_else(|| "no failover yet".to_string())
        })
    }

    /// Waits until these servers replicate from the current owner of `key`.
    pub fn wait_until_linked(&self, shard: &[&Server], key: &str) {
        let slot = self.slot(key);
        until("all servers of the shard follow its primary", || {
            self.agreed_owner(slot)?.is_followed_by(shard.iter().copied())
        });
    }

    fn at_port(&self, port: u16) -> Option<&Server> {
        self.servers.iter().find(|server| server.port() == port)
    }

    #[must_use]
    pub fn slots_of(&self, primary: &Server) -> Vec<RangeInclusive<u16>> {
        self.nodes_and_entry(primary).1.slots
    }

    /// All nodes, and `server`'s own entry. Asks `server`, or another node if it is down or paused.
    fn nodes_and_entry(&self, server: &Server) -> (Vec<Node>, Node) {
        until(&format!("a node lists {server:?}"), || {
            let witness = Some(server).filter(|server| server.is_awake());
            let witness = witness
                .or_else(|| self.servers.iter().find(|it| it.is_awake()))
                .ok_or("no node runs")?;
            let nodes = seen_by(witness)?;
            let own = nodes.iter().find(|node| node.port == server.port()).cloned();
            own.map(|own| (nodes, own)).ok_or_else(|| "it is not known".to_string())
        })
    }

    fn agreed_owner(&self, slot: u16) -> Result<&Server, String> {
        named_by_all(&self.servers, &self.servers, |witness| {
            let nodes = seen_by(witness)?;
            let owner = nodes.iter().find(|node| node.is_primary() && node.owns(slot));
            owner.map(|node| node.port).ok_or_else(|| format!("{witness:?} knows none"))
        })
    }

    fn is_sound(&self, replicas: usize) -> Result<(), String> {
        self.servers.iter().try_for_each(|server| {
            let info = server.ask(&["CLUSTER", "INFO"])?.text().unwrap_or_default();
            let nodes = seen_by(server)?;
            let following = nodes.iter().filter(|node| !node.is_primary()).count();
            let sound = info.contains("cluster_state:ok")
                && info.contains(&format!("cluster_slots_ok:{SLOTS}"))
                && nodes.len() == self.servers.len()
                && nodes.iter().all(Node::is_healthy)
                && following == replicas
                && server.is_in_sync()?;
            sound.then_some(()).ok_or_else(|| format!("{server:?} says {info} {nodes:?}"))
        })
    }
}

fn node_id(server: &Server) -> String {
    server.must(&["CLUSTER", "MYID"]).text().expect("MYID answers a name")
}

fn seen_by(witness: &Server) -> Result<Vec<Node>, String> {
    let reply = witness.ask(&["CLUSTER", "NODES"])?;
    nodes::parse(&reply.text().ok_or_else(|| format!("{witness:?} answers {reply:?}"))?)
}
