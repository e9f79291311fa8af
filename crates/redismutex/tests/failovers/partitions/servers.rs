//! The servers of each topology, spread over the two sides of a network.

use super::network::Side::{Isolated, Majority};
use super::network::{Network, Process, Side};
use crate::plain::{Finder, connect};
use redismutex_testkit::{Admin, Flavor, Reply, Rng, eventually};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;
use tempfile::TempDir;

/// A hash tag in the slots of the cluster's first primary.
pub(super) const TAG: &str = "{b}";
/// `down-after-milliseconds`, `cluster-node-timeout`, and the time until the one address moves.
const DOWN_AFTER_MS: u64 = 3000;
const PORT: u16 = 6379;
const SENTINELS: [(Side, u16); 3] = [(Isolated, 26379), (Majority, 26379), (Majority, 26380)];
const FLOATING_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 100);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Topology {
    Sentinel,
    SentinelWithReplica,
    Cluster,
    OneAddress,
}

impl Topology {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Sentinel => "Sentinel, primary alone",
            Self::SentinelWithReplica => "Sentinel, primary and one replica",
            Self::Cluster => "cluster",
            Self::OneAddress => "one address",
        }
    }

    /// Where each server listens. Each three are a primary and its replicas.
    fn places(self) -> Vec<(Side, u16)> {
        let mut places = vec![(Isolated, PORT), (Majority, PORT)];
        let side = if self == Self::SentinelWithReplica { Isolated } else { Majority };
        let count = if self == Self::Cluster { 7 } else { 1 };
        places.extend((1..=count).map(|number| (side, PORT + number)));
        places
    }

    /// The addresses that clients are given.
    fn seeds(self) -> Vec<SocketAddr> {
        let places = match self {
            Self::Sentinel | Self::SentinelWithReplica => SENTINELS.to_vec(),
            Self::Cluster => self.places().into_iter().step_by(3).collect(),
            Self::OneAddress => return vec![(FLOATING_IP, PORT).into()],
        };
        places.into_iter().map(|(side, port)| side.at(port)).collect()
    }

    /// The plain URL, or that of "Settings to copy" in docs/failover.md.
    pub(super) fn url(self, is_recommended: bool) -> String {
        let hosts = self.seeds().iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let (url, longest) = match self {
            Self::Cluster => (format!("redis+cluster://{hosts}"), 15),
            Self::OneAddress => (format!("redis://{hosts}"), 15),
            _ => (format!("redis+sentinel://{hosts}/service"), 27),
        };
        if is_recommended {
            format!("{url}?longest_lease={longest}&acknowledged_by=1")
        } else {
            url
        }
    }

    pub(super) fn finder(self) -> Finder {
        let seeds = self.seeds();
        Arc::new(move || {
            let seed = connect(*Rng::any().pick(&seeds))?;
            if matches!(self, Self::Cluster | Self::OneAddress) {
                return Some(seed);
            }
            let question = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "service"];
            let named = seed.try_cmd_within(Duration::from_millis(500), &question).ok()?;
            let [host, port] = named.parts() else { return None };
            connect(format!("{}:{}", host.text()?, port.text()?).parse().ok()?)
        })
    }
}

/// A server that the test controls through its Unix socket, which no cut affects.
struct Node {
    _process: Process,
    dir: TempDir,
    address: SocketAddr,
}

impl Node {
    fn start(network: &Network, (side, port): (Side, u16), settings: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let common = "protected-mode no\nunixsocket socket\nlogfile log";
        std::fs::write(dir.path().join("conf"), format!("port {port}\n{common}\n{settings}\n"))
            .unwrap();
        let mut command = network.command(side, Flavor::Any.find().expect("cargo xtask servers"));
        command.current_dir(&dir).arg("conf");
        command.args(SENTINELS.contains(&(side, port)).then_some("--sentinel"));
        let _process = Process::start(&mut command);
        eventually(|| Admin::connect_unix(dir.path().join("socket")).is_ok());
        Self { _process, dir, address: side.at(port) }
    }

    fn ask(&self, line: &str) -> Reply {
        let admin = Admin::connect_unix(self.dir.path().join("socket")).unwrap();
        let reply = admin.cmd(&line.split(' ').collect::<Vec<_>>());
        assert!(!reply.is_error(), "{line}: {reply:?}");
        reply
    }

    /// How often `text` is in the reply to `line`.
    fn count(&self, line: &str, text: &str) -> usize {
        self.ask(line).text().unwrap().matches(text).count()
    }

    fn wait_for(&self, line: &str, text: &str, count: usize) {
        eventually(|| {
            sleep(Duration::from_millis(100));
            self.count(line, text) == count
        });
    }

    fn words(&self) -> String {
        format!("{} {}", self.address.ip(), self.address.port())
    }
}

pub(super) struct Servers {
    topology: Topology,
    nodes: Vec<Node>,
    _sentinels: Vec<Node>,
    pub(super) network: Network,
}

impl Servers {
    pub(super) fn start(topology: Topology) -> Self {
        let network = Network::new();
        let mut settings = "save \"\"\nrepl-diskless-sync-delay 0".to_owned();
        if topology == Topology::Cluster {
            settings += &format!("\ncluster-enabled yes\ncluster-node-timeout {DOWN_AFTER_MS}");
            settings += "\ncluster-allow-replica-migration no";
        }
        let start = |place| Node::start(&network, place, &settings);
        let nodes: Vec<_> = topology.places().into_iter().map(start).collect();
        match topology {
            Topology::Cluster => form_cluster(&nodes),
            _ => nodes[1..].iter().for_each(|it| follow(it, &nodes[0])),
        }
        nodes.iter().step_by(3).for_each(|it| it.wait_for("INFO replication", "state=online", 2));
        let mut _sentinels = Vec::new();
        match topology {
            Topology::Cluster => {}
            Topology::OneAddress => float(&network, Isolated, "add"),
            _ => _sentinels = monitor(&network, &nodes[0]),
        }
        Self { topology, nodes, _sentinels, network }
    }

    /// Cuts the link for `length`. Panics unless the majority has promoted a replica by then.
    pub(super) fn partition(&self, length: Duration) {
        let [old, next, other, ..] = &self.nodes[..] else { unreachable!() };
        let down_after = Duration::from_millis(DOWN_AFTER_MS);
        self.network.cut();
        sleep(down_after);
        if self.topology == Topology::OneAddress {
            next.ask("REPLICAOF NO ONE");
            follow(other, next);
            float(&self.network, Majority, "add");
        }
        sleep(length.saturating_sub(down_after));
        let is_promoted = |node: &Node| node.count("INFO replication", "role:master") == 1;
        assert!(is_promoted(next) || is_promoted(other), "{}: no failover", self.topology.name());
        self.network.heal();
        if self.topology == Topology::OneAddress {
            follow(old, next);
            old.ask("CLIENT KILL TYPE normal");
            float(&self.network, Isolated, "delete");
        }
    }
}

fn follow(replica: &Node, primary: &Node) {
    replica.ask(&format!("REPLICAOF {}", primary.words()));
}

fn float(network: &Network, side: Side, change: &str) {
    network.run(side, &format!("ip address {change} {FLOATING_IP}/32 dev lo"));
}

fn monitor(network: &Network, primary: &Node) -> Vec<Node> {
    // After a split vote, the next election waits for twice `failover-timeout`.
    let settings = format!(
        "sentinel monitor service {} 2\nsentinel down-after-milliseconds service {DOWN_AFTER_MS}\n\
         sentinel failover-timeout service 10000",
        primary.words()
    );
    let sentinels = SENTINELS.map(|place| Node::start(network, place, &settings));
    sentinels.iter().for_each(|it| it.wait_for("INFO sentinel", "slaves=2,sentinels=3", 1));
    sentinels.into()
}

fn form_cluster(nodes: &[Node]) {
    for (number, primary) in nodes.iter().step_by(3).enumerate() {
        let slots = (0..16384).filter(|slot| slot * 3 / 16384 == number);
        let slots: Vec<_> = slots.map(|slot| slot.to_string()).collect();
        primary.ask(&format!("CLUSTER ADDSLOTS {}", slots.join(" ")));
        primary.ask(&format!("CLUSTER SET-CONFIG-EPOCH {}", number + 1));
    }
    nodes[1..].iter().for_each(|it| drop(it.ask(&format!("CLUSTER MEET {}", nodes[0].words()))));
    nodes.iter().for_each(|it| it.wait_for("CLUSTER NODES", "master ", nodes.len()));
    for shard in nodes.chunks(3) {
        let id = shard[0].ask("CLUSTER MYID").text().unwrap();
        shard[1..].iter().for_each(|it| drop(it.ask(&format!("CLUSTER REPLICATE {id}"))));
    }
    nodes.iter().for_each(|it| it.wait_for("CLUSTER NODES", "slave ", 6));
}
