//! The states of a deployment, and their rows in the manual.

use crate::deployment::{Deployment, Encryption, Node, Topology, USER, must};
use redismutex_testkit::{Admin, LONG_LEASE, PATIENCE, PauseGuard, eventually};
use std::time::Duration;
use tokio::runtime::Handle;

const CLOSE_IS_NOTICED: Duration = Duration::from_millis(300);

/// How a node is out of service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    Frozen,
    Refusing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Healthy,
    Slow,
    Full,
    RefusingWrites,
    Paused,
    Loading,
    Down(Outage),
    /// The first node of the URL is out: a Sentinel, another shard or one voter.
    PartlyDown(Outage),
    Returned(Outage),
    /// The password has changed, perhaps while the first node of the URL is out.
    WrongLogin(Option<Outage>),
    /// The clients have never had the password of the Sentinels.
    WrongSentinelLogin(Option<Outage>),
}

impl State {
    /// The longest ones come first.
    pub(crate) const ALL: [Self; 18] = [
        Self::Slow,
        Self::Returned(Outage::Frozen),
        Self::Returned(Outage::Refusing),
        Self::Down(Outage::Frozen),
        Self::Down(Outage::Refusing),
        Self::PartlyDown(Outage::Frozen),
        Self::PartlyDown(Outage::Refusing),
        Self::WrongLogin(None),
        Self::WrongLogin(Some(Outage::Frozen)),
        Self::WrongLogin(Some(Outage::Refusing)),
        Self::WrongSentinelLogin(None),
        Self::WrongSentinelLogin(Some(Outage::Frozen)),
        Self::WrongSentinelLogin(Some(Outage::Refusing)),
        Self::Loading,
        Self::Full,
        Self::RefusingWrites,
        Self::Healthy,
        Self::Paused,
    ];

    pub(crate) fn row(self) -> &'static str {
        match self {
            Self::Healthy | Self::Slow => "is healthy, or slow",
            Self::Full => "is full",
            Self::RefusingWrites => "refuses all writes",
            Self::Paused => "is in a failover pause",
            Self::Loading => "is loading its data",
            Self::Down(_) => "is silent, or refuses connections",
            Self::PartlyDown(_) => {
                "is up, while a Sentinel, another shard or a minority of voters is down"
            }
            Self::Returned(_) => "has been back for 3 s",
            Self::WrongLogin(_) | Self::WrongSentinelLogin(_) => "refuses the login or a setting",
        }
    }

    pub(crate) fn exists_on(self, topology: Topology) -> bool {
        match self {
            Self::PartlyDown(_) | Self::WrongLogin(Some(_)) => topology != Topology::One,
            Self::WrongSentinelLogin(_) => topology == Topology::Sentinel,
            _ => true,
        }
    }

    pub(crate) fn is_return(self) -> bool {
        matches!(self, Self::Returned(_))
    }

    pub(crate) fn round_trip(self) -> Duration {
        if self == Self::Slow { Duration::from_millis(600) } else { Duration::ZERO }
    }

    pub(crate) fn enter(self, deployment: &Deployment) -> Entered<'_> {
        let (nodes, primaries) = (deployment.nodes(), deployment.primaries());
        let admins: Vec<_> = primaries.iter().map(|(server, _)| server.admin()).collect();
        let mut entered = Entered::default();
        match self {
            Self::Healthy => {}
            Self::Slow => nodes.iter().for_each(|it| it.1.set_round_trip(self.round_trip())),
            Self::Full => admins.iter().for_each(|it| it.config_set("maxmemory", "1")),
            Self::RefusingWrites => {
                admins.iter().for_each(|it| it.config_set("min-replicas-to-write", "1"));
            }
            Self::Paused => begin_pause(deployment),
            Self::Loading => {
                for (server, _) in primaries {
                    entered.loading.push(begin_loading(server.admin()));
                }
                admins.iter().for_each(|admin| eventually(|| is_loading(admin)));
            }
            Self::Down(outage) | Self::Returned(outage) => {
                primaries.into_iter().for_each(|node| entered.take_out(node, outage));
            }
            Self::PartlyDown(outage) => entered.take_out(nodes[0], outage),
            Self::WrongLogin(outage) | Self::WrongSentinelLogin(outage) => {
                if matches!(self, Self::WrongLogin(_)) {
                    admins.iter().for_each(|it| it.acl_setuser(USER, &["resetpass", ">new"]));
                    close_connections(deployment, &admins);
                }
                outage.into_iter().for_each(|outage| entered.take_out(nodes[0], outage));
            }
        }
        entered
    }

    pub(crate) fn leave(self, deployment: &Deployment, mut entered: Entered<'_>) {
        entered.end_outage(deployment);
        for (server, _) in deployment.primaries() {
            let admin = server.admin();
            assert_eq!(is_loading(&admin), self == Self::Loading, "the state outlasts its cells");
            for setting in ["key-load-delay", "maxmemory", "min-replicas-to-write"] {
                admin.config_set(setting, "0");
            }
            eventually(|| !is_loading(&admin));
            admin.acl_setuser(USER, &["resetpass", &format!(">{USER}")]);
        }
        deployment.nodes().iter().for_each(|(_, relay)| relay.set_round_trip(Duration::ZERO));
    }
}

/// Keeps a deployment in its state.
#[derive(Default)]
pub(crate) struct Entered<'a> {
    frozen: Vec<PauseGuard<'a>>,
    refusing: Vec<Node<'a>>,
    loading: Vec<Admin>,
}

impl<'a> Entered<'a> {
    fn take_out(&mut self, node: Node<'a>, outage: Outage) {
        match outage {
            Outage::Frozen => self.frozen.push(node.0.pause()),
            // The server lives on, so that its return is no restart, which would begin a pause.
            Outage::Refusing => {
                node.1.close();
                self.refusing.push(node);
            }
        }
    }

    pub(crate) fn end_outage(&mut self, deployment: &Deployment) {
        self.frozen.clear();
        self.refusing.drain(..).for_each(|(_, relay)| relay.open());
        deployment.answering_servers().iter().for_each(|admin| _ = admin.cmd(&["PING"]));
    }
}

/// Stores the era of another history, as a failover without a proof leaves it. A new client finds
/// that and begins the pause.
fn begin_pause(deployment: &Deployment) {
    if deployment.topology == Topology::One {
        restart_with_only_the_busy_locks(deployment);
    }
    let primaries: Vec<_> = deployment.primaries().iter().map(|it| it.0.admin()).collect();
    // The pause may count from the server's start, so it has to be longer than the server's age.
    let record = format!("{:040x} 1700000060001000 1700000000000000 7200000 1", 1);
    for admin in &primaries {
        // A single server may have no era yet. In a cluster, the key depends on the shard.
        let keys = match deployment.topology {
            Topology::Cluster => admin.keys_matching("redismutex:*:era"),
            _ => vec!["redismutex:{0}:era".to_owned()],
        };
        for key in keys {
            must(admin, &["SET", &key, &record]);
        }
    }
    let builder = deployment.client(Encryption::Plain, "").expiry(LONG_LEASE);
    let client = builder.reply_timeout(PATIENCE).build().unwrap();
    let key = format!("{{{}}}:first", deployment.tag);
    let error = Handle::current().block_on(client.try_acquire(key)).unwrap_err();
    assert!(error.to_string().contains("pause"), "{error}");
    close_connections(deployment, &primaries);
}

/// A single server has no failover, so its clients expect a pause only after an empty restart.
/// Living holders then restore their locks.
fn restart_with_only_the_busy_locks(deployment: &Deployment) {
    let server = deployment.owner();
    let admin = server.admin();
    must(&admin, &["CONFIG", "REWRITE"]);
    let keys = admin.keys_matching(&format!("{{{}}}:busy:*", deployment.tag));
    let records: Vec<_> = keys.iter().map(|key| admin.get(key).unwrap()).collect();
    server.restart_empty();
    for (key, record) in keys.iter().zip(&records) {
        must(&server.admin(), &["SET", key, record, "EX", "600"]);
    }
}

/// A call that races with the close would meet a broken connection, and not the state.
fn close_connections(deployment: &Deployment, primaries: &[Admin]) {
    // The owner comes first. Any close makes a holder connect to it, and a server that hangs up
    // during a handshake counts as down.
    for admin in primaries.iter().rev() {
        admin.kill_clients();
    }
    deployment.through_relays().iter().for_each(|it| must(it, &["PING"]));
    std::thread::sleep(CLOSE_IS_NOTICED);
}

/// Makes the server load for a minute, and answer after each key.
fn begin_loading(admin: Admin) -> Admin {
    admin.config_set("rdbcompression", "no");
    admin.config_set("loading-process-events-interval-bytes", "1024");
    admin.config_set("key-load-delay", "20000");
    must(&admin, &["DEBUG", "POPULATE", "3000", "filler", "1024"]);
    admin.send(&["DEBUG", "RELOAD"]).unwrap();
    admin
}

fn is_loading(admin: &Admin) -> bool {
    admin.info("persistence", "loading").as_deref() == Some("1")
}
