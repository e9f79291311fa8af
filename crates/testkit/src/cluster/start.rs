//! Starts servers and joins them into a cluster.

use super::{Cluster, SLOTS, node_id};
use crate::server::Builder as ServerBuilder;
use crate::wait::until;
use crate::{Flavor, Server};

const PRIMARIES: usize = 3;

/// Configures and starts a [`Cluster`].
#[derive(Clone, Debug)]
pub struct Builder {
    servers: ServerBuilder,
    replicas: usize,
}

impl Default for Builder {
    fn default() -> Self {
        Self { servers: Server::builder().cluster(), replicas: 0 }
    }
}

impl Builder {
    #[must_use]
    pub fn flavor(mut self, flavor: Flavor) -> Self {
        self.servers = self.servers.flavor(flavor);
        self
    }

    /// How many replicas each primary has. None by default.
    #[must_use]
    pub fn replicas(mut self, replicas: usize) -> Self {
        self.replicas = replicas;
        self
    }

    /// Lets the nodes show their true age, so that they grant no lock at first.
    #[must_use]
    pub fn young(mut self) -> Self {
        self.servers = self.servers.young();
        self
    }

    /// Adds a line to every configuration file. The testkit sets `cluster-require-full-coverage
    /// no`, so the other shards keep working when one is dead.
    #[must_use]
    pub fn arg(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.servers = self.servers.arg(name, value);
        self
    }

    /// Starts the nodes and waits until each reports `cluster_state:ok`.
    #[must_use]
    pub fn start(self) -> Cluster {
        let node = self.servers.arg("cluster-node-timeout", "2000");
        // Otherwise a stall of that length would start a failover.
        let node = node.arg("cluster-replica-no-failover", "yes");
        let count = PRIMARIES * (1 + self.replicas);
        let servers: Vec<Server> = (0..count).map(|_| node.clone().start()).collect();
        let (primaries, replicas) = servers.split_at(PRIMARIES);
        spread_slots(primaries);
        introduce(&servers);
        for (at, replica) in replicas.iter().enumerate() {
            follow(replica, &primaries[at % primaries.len()]);
        }
        let cluster = Cluster { servers };
        until("the cluster is sound", || cluster.is_sound(count - PRIMARIES));
        cluster
    }
}

impl Cluster {
    /// Starts the server with the index `at` again without data and on another port, as a pod
    /// returns. It keeps its identity in the cluster.
    pub fn restart_empty_elsewhere(&mut self, at: usize) {
        let new = Server::builder().cluster().start();
        let [from, to] = [&self.servers[at], &new].map(|server| {
            server.kill9();
            server.dir().join("nodes.conf")
        });
        std::fs::copy(from, to).expect("a node has its nodes.conf");
        new.restart_empty();
        self.servers[at] = new;
        self.wait_until_sound();
    }

    /// Waits until all nodes run, and each reports `cluster_state:ok`.
    pub fn wait_until_sound(&self) {
        let replicas = self.servers.iter().filter(|server| !server.is_primary()).count();
        until("the cluster is sound", || self.is_sound(replicas));
    }

    /// Adds a primary without slots, and then its replica, to the end of the servers.
    pub fn add_shard(&mut self) {
        let shard = [(); 2].map(|()| Server::builder().cluster().start());
        for node in &shard {
            self.servers[0].must(&["CLUSTER", "MEET", "127.0.0.1", &node.port().to_string()]);
        }
        follow(&shard[1], &shard[0]);
        shard[1].wait_until_linked(&shard[0]);
        self.servers.extend(shard);
        self.wait_until_sound();
    }
}

/// Assigns an equal share of the slots to each primary.
fn spread_slots(primaries: &[Server]) {
    let first = |at: usize| usize::from(SLOTS) * at / primaries.len();
    for (at, primary) in primaries.iter().enumerate() {
        let mut command = vec!["CLUSTER".to_string(), "ADDSLOTS".to_string()];
        command.extend((first(at)..first(at + 1)).map(|slot| slot.to_string()));
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        primary.must(&command);
    }
}

fn introduce(servers: &[Server]) {
    for (at, server) in servers.iter().enumerate() {
        // Give each node its own epoch, so that they need not resolve a collision first.
        server.must(&["CLUSTER", "SET-CONFIG-EPOCH", &(at + 1).to_string()]);
    }
    for other in &servers[1..] {
        servers[0].must(&["CLUSTER", "MEET", "127.0.0.1", &other.port().to_string()]);
    }
}

fn follow(replica: &Server, primary: &Server) {
    let id = node_id(primary);
    until(&format!("{replica:?} knows the node that it is to follow"), || {
        let reply = replica.ask(&["CLUSTER", "REPLICATE", &id])?;
        if reply.is_error() { Err(format!("{reply:?}")) } else { Ok(()) }
    });
}
