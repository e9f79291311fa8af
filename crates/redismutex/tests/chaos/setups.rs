//! The servers of each topology, and the faults that are injected into them.
//!
//! `Setup::strike` returns once all servers are up again, so these faults never overlap.

use crate::dice::Dice;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Admin, Cluster, Sentinels, Server};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// A majority of three servers: then no failover may give a lock two holders.
const ACKNOWLEDGED: &str = "?acknowledged_by=1";

pub(crate) enum Setup {
    One(Server),
    Sentinel(Sentinels),
    Cluster(Cluster),
    /// Servers that vote, and keep their data on disk.
    Quorum(Vec<Server>),
}

/// What befalls a server.
#[derive(Clone, Copy, Debug)]
enum Blow {
    /// It passes its role on in good order. A voter is cut off from everybody instead.
    Orderly,
    /// In a cluster: a replica takes over without asking it, or without asking anybody.
    Overthrown(Failover),
    /// SIGKILL; it starts again some seconds later.
    Killed,
    /// SIGSTOP; it goes on some seconds later, as if it still had the locks.
    Stopped,
}

impl Setup {
    /// `sentinel`, `cluster` or `quorum`.
    pub(crate) fn named(name: &str) -> Self {
        let voter = || Server::builder().persist(true).start();
        match name {
            "sentinel" => Self::Sentinel(
                Sentinels::builder().replicas(2).parallel_syncs(2).quick(true).start(),
            ),
            "cluster" => Self::Cluster(Cluster::builder().replicas(2).start()),
            "quorum" => Self::Quorum(vec![voter(), voter(), voter()]),
            other => panic!("there is no topology {other:?}: sentinel, cluster or quorum"),
        }
    }

    pub(crate) fn urls(&self) -> Vec<String> {
        match self {
            Self::One(server) => vec![server.url()],
            Self::Sentinel(sentinels) => vec![sentinels.url() + ACKNOWLEDGED],
            Self::Cluster(cluster) => vec![cluster.url() + ACKNOWLEDGED],
            Self::Quorum(servers) => servers.iter().map(Server::url).collect(),
        }
    }

    fn servers(&self) -> &[Server] {
        match self {
            Self::One(server) => std::slice::from_ref(server),
            Self::Sentinel(sentinels) => sentinels.servers(),
            Self::Cluster(cluster) => cluster.servers(),
            Self::Quorum(servers) => servers,
        }
    }

    /// A directory that is gone with the servers.
    pub(crate) fn dir(&self) -> &Path {
        self.servers()[0].dir()
    }

    pub(crate) fn admins(&self) -> Vec<Admin> {
        self.servers().iter().filter(|it| it.is_awake()).map(Server::admin).collect()
    }

    /// Those that have locks: in a cluster, replicas answer no questions about keys.
    pub(crate) fn primaries(&self) -> Vec<Admin> {
        self.servers().iter().filter(|it| it.is_primary()).map(Server::admin).collect()
    }

    /// Lets something befall the server that has the lock of `key`, or one that votes.
    pub(crate) fn strike(&self, key: &str, dice: &mut Dice) {
        let blows = [Blow::Orderly, Blow::Killed, Blow::Stopped];
        let overthrown = [Failover::Force, Failover::Takeover].map(Blow::Overthrown);
        let (begun, blow) = (
            Instant::now(),
            match self {
                Self::Cluster(_) => *dice.pick(&[&blows[..], &overthrown].concat()),
                _ => *dice.pick(&blows),
            },
        );
        match self {
            Self::One(_) => panic!("nobody takes over from a single server"),
            Self::Sentinel(sentinels) => {
                sentinels.allow_automatic_failover();
                match blow {
                    Blow::Killed | Blow::Stopped => fell(sentinels.primary(), blow, dice),
                    _ => _ = sentinels.failover(),
                }
                sentinels.wait_until_linked();
            }
            Self::Cluster(cluster) => {
                cluster.allow_automatic_failover();
                let old = cluster.owner_of_key(key);
                let shard = cluster.shard(old);
                match blow {
                    Blow::Orderly => _ = cluster.failover(old, Failover::Planned),
                    Blow::Overthrown(how) => _ = cluster.failover(old, how),
                    _ => fell(old, blow, dice),
                }
                cluster.wait_until_linked(&shard, key);
            }
            Self::Quorum(servers) => match blow {
                Blow::Killed | Blow::Stopped => fell(dice.pick(servers), blow, dice),
                _ => drop(dice.pick(servers).admin().kill_clients()),
            },
        }
        println!("{blow:?}, and up again after {:?}", begun.elapsed());
    }
}

/// Kills or stops a server for some seconds: it comes back before, during or after its failover.
fn fell(server: &Server, blow: Blow, dice: &mut Dice) {
    let downtime = Duration::from_millis(500 + dice.below(6000));
    if let Blow::Stopped = blow {
        let _paused = server.pause();
        return thread::sleep(downtime);
    }
    server.kill9();
    thread::sleep(downtime);
    server.restart();
}
