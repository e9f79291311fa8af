//! The servers of each topology, spread over the two sides of a network.

use super::network::Side::{Isolated, Majority};
use super::network::{Network, Process, SENTINEL_PORT, Side};
use super::scenario::{Action, Scenario, Timing};
use crate::plain_lock::{Finder, connect};
use redismutex_testkit::history::now_ns;
use redismutex_testkit::{Admin, Flavor, Reply, Rng, eventually};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// A hash tag in the slots of the cluster's first primary.
pub(super) const TAG: &str = "{b}";
/// `down-after-milliseconds`, `cluster-node-timeout`, and the time until the one address moves.
const DOWN_AFTER_MS: u64 = 3000;
const PORT: u16 = 6379;
const SERVICE_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 100);
/// The source address of the isolated Sentinel, where a rule has to tell it from the clients.
const PING_SOURCE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 11);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Topology {
    Sentinel,
    SentinelWithReplica,
    /// All Sentinels and replicas are on the majority's side.
    SentinelsApart {
        replicas: u16,
    },
    Cluster,
    OneAddress(Address),
}

/// What becomes of the one address when a replica is promoted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Address {
    /// A floating IP. On the isolated side, it still leads to the old primary.
    Splits,
    /// As with DNS, new connections of both sides reach the new primary, and open ones stay.
    Moves,
}

impl Topology {
    pub(super) fn name(self) -> String {
        match self {
            Self::Sentinel => "Sentinel, primary alone".into(),
            Self::SentinelWithReplica => "Sentinel, primary and one replica".into(),
            Self::SentinelsApart { replicas } => format!("Sentinel, {replicas} replicas"),
            Self::Cluster => "cluster".into(),
            Self::OneAddress(Address::Splits) => "one address that splits".into(),
            Self::OneAddress(Address::Moves) => "one address that moves".into(),
        }
    }

    /// How many replicas each primary has.
    pub(super) fn replicas(self) -> u16 {
        if let Self::SentinelsApart { replicas } = self { replicas } else { 2 }
    }

    /// Where each server listens. Each primary is followed by its replicas.
    fn places(self) -> Vec<(Side, u16)> {
        let mut places = vec![(Isolated, PORT), (Majority, PORT)];
        let side = if self == Self::SentinelWithReplica { Isolated } else { Majority };
        let count = if self == Self::Cluster { 7 } else { self.replicas() - 1 };
        places.extend((1..=count).map(|number| (side, PORT + number)));
        places
    }

    fn sentinels(self) -> Vec<(Side, u16)> {
        let first = match self {
            Self::Sentinel | Self::SentinelWithReplica => Isolated,
            Self::SentinelsApart { .. } => Majority,
            Self::Cluster | Self::OneAddress(_) => return Vec::new(),
        };
        [first, Majority, Majority].into_iter().zip(SENTINEL_PORT..).collect()
    }

    /// The addresses that clients are given.
    fn seeds(self) -> Vec<SocketAddr> {
        let places = match self {
            Self::Cluster => self.places().into_iter().step_by(3).collect(),
            Self::OneAddress(_) => return vec![(SERVICE_IP, PORT).into()],
            _ => self.sentinels(),
        };
        places.into_iter().map(|(side, port)| side.at(port)).collect()
    }

    pub(super) fn url(self) -> String {
        let hosts = self.seeds().iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        match self {
            Self::Cluster => format!("redis+cluster://{hosts}"),
            Self::OneAddress(_) => format!("redis://{hosts}"),
            _ => format!("redis+sentinel://{hosts}/service"),
        }
    }

    pub(super) fn finder(self) -> Finder {
        let seeds = self.seeds();
        Arc::new(move || {
            let seed = connect(*Rng::any().pick(&seeds))?;
            if matches!(self, Self::Cluster | Self::OneAddress(_)) {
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
    process: Process,
    dir: TempDir,
    place: (Side, u16),
}

impl Node {
    fn start(network: &Network, place: (Side, u16), settings: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let common = format!("port {}\nprotected-mode no\nunixsocket socket\nlogfile log", place.1);
        std::fs::write(dir.path().join("conf"), format!("{common}\n{settings}\n")).unwrap();
        Self { process: Self::launch(network, place, &dir), dir, place }
    }

    fn launch(network: &Network, (side, port): (Side, u16), dir: &TempDir) -> Process {
        let mut command = network.command(side, Flavor::Any.find().expect("cargo xtask servers"));
        command.current_dir(dir).arg("conf").args((port >= SENTINEL_PORT).then_some("--sentinel"));
        let process = Process::start(&mut command);
        eventually(|| Admin::connect_unix(dir.path().join("socket")).is_ok());
        process
    }

    fn restart(&mut self, network: &Network) {
        self.process.kill();
        self.process = Self::launch(network, self.place, &self.dir);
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
        let (side, port) = self.place;
        format!("{} {port}", side.at(port).ip())
    }
}

pub(super) struct Servers {
    scenario: Scenario,
    nodes: Vec<Node>,
    sentinels: Vec<Node>,
    pub(super) network: Network,
}

impl Servers {
    pub(super) fn start(scenario: Scenario) -> Self {
        let (network, topology, mut settings) = (Network::new(), scenario.topology, String::new());
        if scenario.timing != Timing::Defaults {
            settings += "save \"\"\nrepl-diskless-sync-delay 0";
        }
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
        let replicas = topology.replicas().into();
        for primary in nodes.iter().step_by(replicas + 1) {
            primary.wait_for("INFO replication", "state=online", replicas);
        }
        match topology {
            Topology::OneAddress(Address::Splits) => float(&network, Isolated, "add"),
            Topology::OneAddress(Address::Moves) => network.redirect(SERVICE_IP, Isolated),
            _ => {}
        }
        let sentinels = monitor(&network, &nodes[0], scenario);
        Self { scenario, nodes, sentinels, network }
    }

    /// Cuts the link and heals it. Panics unless the majority has promoted a replica by then.
    /// Returns the time at which the healing began.
    pub(super) fn partition(&mut self) -> u64 {
        let (Scenario { topology, cut, action, .. }, begun) = (self.scenario, Instant::now());
        let sleep_until = |time: Duration| sleep(time.saturating_sub(begun.elapsed()));
        let [old, next, other, ..] = &self.nodes[..] else { unreachable!() };
        self.network.cut(cut);
        match action {
            Some(Action::ForceFailover) => drop(self.sentinels[1].ask("SENTINEL FAILOVER service")),
            // Each restart gives the isolated clients only seconds, which they may miss.
            Some(Action::RestartSentinel) => {
                for seconds in [15, 26, 37, 48, 59] {
                    sleep_until(Duration::from_secs(seconds));
                    self.sentinels[0].restart(&self.network);
                    self.sentinels[0].wait_for("INFO sentinel", "slaves=2,sentinels=3", 1);
                }
            }
            Some(Action::ResumePings | Action::ResumeOldHellos) => {
                sleep_until(Duration::from_secs(22));
                let sentinels = format!("tcp dport {SENTINEL_PORT}-{}", SENTINEL_PORT + 2);
                self.network.admit(Majority, &format!("ip saddr {PING_SOURCE} {sentinels}"));
                self.network.admit(Isolated, &format!("ip daddr {PING_SOURCE}"));
                if action == Some(Action::ResumeOldHellos) {
                    self.network.admit(Isolated, &format!("{sentinels} tcp flags & syn == 0"));
                    self.network.admit(Majority, &format!("tcp sport {SENTINEL_PORT}"));
                }
            }
            None => {}
        }
        if let Topology::OneAddress(address) = topology {
            sleep_until(Duration::from_millis(DOWN_AFTER_MS));
            next.ask("REPLICAOF NO ONE");
            follow(other, next);
            match address {
                Address::Splits => float(&self.network, Majority, "add"),
                Address::Moves => {
                    self.network.admit(Majority, &format!("tcp dport {PORT}"));
                    self.network.admit(Isolated, &format!("tcp sport {PORT}"));
                    self.network.redirect(SERVICE_IP, Majority);
                }
            }
        }
        sleep_until(self.scenario.cut_length());
        let is_promoted = |node: &Node| node.count("INFO replication", "role:master") == 1;
        let replicas = &self.nodes[1..=topology.replicas().into()];
        assert!(replicas.iter().any(is_promoted), "{}: no failover", self.scenario.name());
        let healed_ns = now_ns();
        self.network.heal();
        if let Topology::OneAddress(address) = topology {
            follow(old, next);
            old.ask("CLIENT KILL TYPE normal");
            if address == Address::Splits {
                float(&self.network, Isolated, "delete");
            }
        }
        healed_ns
    }
}

fn follow(replica: &Node, primary: &Node) {
    replica.ask(&format!("REPLICAOF {}", primary.words()));
}

fn float(network: &Network, side: Side, change: &str) {
    network.run(side, &format!("ip address {change} {SERVICE_IP}/32 dev lo"));
}

fn monitor(network: &Network, primary: &Node, scenario: Scenario) -> Vec<Node> {
    let start = |place: (Side, u16)| {
        let mut settings = format!("sentinel monitor service {} 2", primary.words());
        if scenario.timing != Timing::Defaults {
            let down_after = match scenario.timing {
                Timing::Uneven if place.0 == Isolated => 30_000,
                Timing::Fast => 1000,
                _ => DOWN_AFTER_MS,
            };
            settings += &format!("\nsentinel down-after-milliseconds service {down_after}");
            // After a split vote, the next election waits for twice `failover-timeout`.
            settings += "\nsentinel failover-timeout service 10000";
        }
        let resumes =
            matches!(scenario.action, Some(Action::ResumePings | Action::ResumeOldHellos));
        if resumes && place.0 == Isolated {
            network.run(Isolated, &format!("ip address add {PING_SOURCE}/24 dev wire"));
            settings += &format!("\nbind-source-addr {PING_SOURCE}");
            settings += &format!("\nsentinel announce-ip {}", Isolated.at(0).ip());
        }
        Node::start(network, place, &settings)
    };
    let sentinels: Vec<_> = scenario.topology.sentinels().into_iter().map(start).collect();
    let known = format!("slaves={},sentinels=3", scenario.topology.replicas());
    sentinels.iter().for_each(|it| it.wait_for("INFO sentinel", &known, 1));
    sentinels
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
