//! The servers of each topology, which clients reach through relays, with or without TLS.

use crate::certificates::certificates;
use redismutex::{Builder, RedisMutex};
use redismutex_testkit::server::Port;
use redismutex_testkit::{Admin, Cluster, Flavor, Relay, Server, eventually};
use std::sync::LazyLock;

/// The user of all clients, whose password is the same word.
pub(crate) const USER: &str = "app";
/// No state lasts so long that the servers themselves react to it.
const NODE_TIMEOUT_MS: &str = "600000";

/// An authority's certificate, and the certificate and key of all servers.
static PEM: LazyLock<(String, String, String)> = LazyLock::new(|| certificates("127.0.0.1"));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topology {
    One,
    Sentinel,
    Cluster,
    Quorum,
}

impl Topology {
    pub(crate) const ALL: [Self; 4] = [Self::Sentinel, Self::Cluster, Self::Quorum, Self::One];
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Encryption {
    Plain,
    Tls,
}

impl Encryption {
    pub(crate) const ALL: [Self; 2] = [Self::Plain, Self::Tls];
}

/// A server and its relay.
pub(crate) type Node<'a> = (&'a Server, &'a Relay);

enum Servers {
    Separate(Vec<Server>),
    Cluster(Cluster),
}

pub(crate) struct Deployment {
    pub(crate) topology: Topology,
    /// A hash tag whose keys are on the last of the `primaries`.
    pub(crate) tag: String,
    /// Any Sentinels come first.
    servers: Servers,
    relays: Vec<Relay>,
    _tls_ports: Vec<Port>,
}

impl Deployment {
    pub(crate) fn start(topology: Topology) -> Self {
        let debug = ("enable-debug-command", "yes");
        let builder = Server::builder().flavor(Flavor::Redis70);
        let server = || builder.clone().arg(debug.0, debug.1).start();
        let mut tls_ports = Vec::new();
        let mut tag = "tag".to_owned();
        let servers = match topology {
            Topology::One => Servers::Separate(vec![server()]),
            Topology::Quorum => Servers::Separate(vec![server(), server(), server()]),
            Topology::Sentinel => {
                // A Sentinel has no `CONFIG SET`, so it gets its TLS settings at the start.
                let primary = server();
                let mut sentinel = || {
                    tls_ports.push(Port::reserve().unwrap());
                    let settings = tls_settings(&primary, tls_ports.last().unwrap());
                    let builder = builder.clone().sentinel();
                    settings.into_iter().fold(builder, |it, (name, to)| it.arg(name, to)).start()
                };
                let [first, second, third] = [sentinel(), sentinel(), sentinel()];
                Servers::Separate(vec![first, second, third, primary])
            }
            Topology::Cluster => {
                let builder = Cluster::builder().flavor(Flavor::Redis70);
                let cluster = builder.arg(debug.0, debug.1).start();
                tag = cluster.key_at(&cluster.servers()[2]);
                Servers::Cluster(cluster)
            }
        };
        for server in &servers.all()[tls_ports.len()..] {
            tls_ports.push(Port::reserve().unwrap());
            let admin = server.admin();
            for (name, value) in tls_settings(server, tls_ports.last().unwrap()) {
                admin.config_set(name, &value);
            }
            admin.acl_setuser(USER, &["on", &format!(">{USER}"), "~*", "&*", "+@all"]);
        }
        let ports = servers.all().iter().zip(&tls_ports);
        let relays =
            ports.map(|(server, tls)| Relay::with_tls(server.address(), tls.number())).collect();
        let this = Self { topology, tag, servers, relays, _tls_ports: tls_ports };
        match topology {
            Topology::Sentinel => this.monitor_primary(),
            Topology::Cluster => this.announce_relays(),
            Topology::One | Topology::Quorum => {}
        }
        this
    }

    fn monitor_primary(&self) {
        let port = self.primaries()[0].1.address().port().to_string();
        let sentinels: Vec<_> = self.seeds().iter().map(|(server, _)| server.admin()).collect();
        for admin in &sentinels {
            // Three Sentinels cannot reach a quorum of four, so they start no failover.
            must(admin, &["SENTINEL", "MONITOR", "it", "127.0.0.1", &port, "4"]);
            must(admin, &["SENTINEL", "SET", "it", "down-after-milliseconds", NODE_TIMEOUT_MS]);
        }
        let run_id = self.primaries()[0].0.admin().info("server", "run_id").unwrap();
        for admin in &sentinels {
            let report = || admin.cmd(&["SENTINEL", "MASTER", "it"]);
            eventually(|| {
                report().parts().iter().any(|part| part.text().as_ref() == Some(&run_id))
            });
        }
    }

    fn announce_relays(&self) {
        Relay::announce(&self.relays, self.servers.all());
        for server in self.servers.all() {
            server.admin().config_set("cluster-node-timeout", NODE_TIMEOUT_MS);
        }
    }

    pub(crate) fn nodes(&self) -> Vec<Node<'_>> {
        self.servers.all().iter().zip(&self.relays).collect()
    }

    /// The nodes that a client is told of.
    fn seeds(&self) -> Vec<Node<'_>> {
        self.nodes().into_iter().take(3).collect()
    }

    /// The nodes that store locks.
    pub(crate) fn primaries(&self) -> Vec<Node<'_>> {
        let sentinels = if self.topology == Topology::Sentinel { 3 } else { 0 };
        self.nodes().split_off(sentinels)
    }

    /// The server of the keys with `tag`, or the last voter.
    pub(crate) fn owner(&self) -> &Server {
        self.servers.all().last().unwrap()
    }

    pub(crate) fn answering_servers(&self) -> Vec<Admin> {
        self.servers.all().iter().filter(|it| it.is_awake()).map(Server::admin).collect()
    }

    /// A connection to each server that clients can reach.
    pub(crate) fn through_relays(&self) -> Vec<Admin> {
        let reachable = self.nodes().into_iter().filter(|it| it.0.is_awake() && it.1.is_open());
        reachable.map(|(_, relay)| Admin::connect_tcp(relay.address()).unwrap()).collect()
    }

    /// A new client. `query` is added to its URL.
    pub(crate) fn client(&self, encryption: Encryption, query: &str) -> Builder {
        let hosts: Vec<_> = self.seeds().iter().map(|it| it.1.address().to_string()).collect();
        let url = |kind: &str, hosts: &str| match encryption {
            Encryption::Plain => format!("redis{kind}://{USER}:{USER}@{hosts}{query}"),
            Encryption::Tls => format!("rediss{kind}://{USER}:{USER}@{hosts}{query}"),
        };
        let builder = RedisMutex::builder(match self.topology {
            Topology::One | Topology::Quorum => url("", &hosts[0]),
            Topology::Sentinel => url("+sentinel", &(hosts.join(",") + "/it/0")),
            Topology::Cluster => url("+cluster", &hosts.join(",")),
        });
        let voters = if self.topology == Topology::Quorum { &hosts[1..] } else { &[] };
        let builder = voters.iter().fold(builder, |builder, host| builder.node(url("", host)));
        match encryption {
            Encryption::Plain => builder,
            Encryption::Tls => builder.tls_roots(PEM.0.clone()),
        }
    }
}

impl Servers {
    fn all(&self) -> &[Server] {
        match self {
            Self::Separate(servers) => servers,
            Self::Cluster(cluster) => cluster.servers(),
        }
    }
}

#[track_caller]
pub(crate) fn must(admin: &Admin, command: &[&str]) {
    let reply = admin.cmd(command);
    assert!(!reply.is_error(), "{command:?}: {reply:?}");
}

/// The settings for TLS on `port`. Their files are put into the directory of `beside`.
fn tls_settings(beside: &Server, port: &Port) -> [(&'static str, String); 4] {
    let file = |name: &str, text: &str| {
        let path = beside.dir().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    [
        ("tls-auth-clients", "no".to_owned()),
        ("tls-cert-file", file("server.pem", &PEM.1)),
        ("tls-key-file", file("server.key", &PEM.2)),
        ("tls-port", port.number().to_string()),
    ]
}
