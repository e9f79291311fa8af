//! The servers of each topology, and the faults that are injected into them.
//!
//! `Setup::strike` returns once all servers are up again, so its faults never overlap. Those of
//! `Setup::strike_together` do.

use crate::dice::Dice;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Admin, Cluster, Sentinels, Server};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// A majority of three servers: then no failover may give a lock two holders.
pub(crate) const ACKNOWLEDGED: &str = "?acknowledged_by=1";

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
    /// `server`, `sentinel`, `cluster` or `quorum`.
    pub(crate) fn named(name: &str) -> Self {
        let voter = || Server::builder().persist(true).start();
        match name {
            "server" => Self::One(voter()),
            "sentinel" => Self::Sentinel(
                Sentinels::builder().replicas(2).parallel_syncs(2).quick(true).start(),
            ),
            "cluster" => Self::Cluster(Cluster::builder().replicas(2).start()),
            "quorum" => Self::Quorum(vec![voter(), voter(), voter()]),
            other => panic!("there is no topology {other:?}: server, sentinel, cluster or quorum"),
        }
    }

    pub(crate) fn urls(&self) -> Vec<String> {
        match self {
            Self::One(server) => vec![server.bare_url()],
            Self::Sentinel(sentinels) => vec![sentinels.bare_url() + ACKNOWLEDGED],
            Self::Cluster(cluster) => vec![cluster.bare_url() + ACKNOWLEDGED],
            Self::Quorum(servers) => servers.iter().map(Server::bare_url).collect(),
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

    fn pick_blow(&self, dice: &mut Dice) -> Blow {
        let blows = [Blow::Orderly, Blow::Killed, Blow::Stopped];
        let overthrown = [Failover::Force, Failover::Takeover].map(Blow::Overthrown);
        match self {
            Self::Cluster(_) => *dice.pick(&[&blows[..], &overthrown].concat()),
            _ => *dice.pick(&blows),
        }
    }

    /// Lets something befall the server that has the lock of `key`, or one that votes.
    pub(crate) fn strike(&self, key: &str, dice: &mut Dice) {
        let begun = Instant::now();
        let blow = self.pick_blow(dice);
        match self {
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
            Self::One(_) | Self::Quorum(_) => strike_voter(dice.pick(self.servers()), blow, dice),
        }
        println!("{blow:?}, and up again after {:?}", begun.elapsed());
    }

    /// In a cluster, completes a planned failover of the shard of each key.
    pub(crate) fn hand_over_shards(&self, keys: &[&str]) {
        let Self::Cluster(cluster) = self else { return };
        let shards: Vec<_> =
            keys.iter().map(|it| cluster.shard(cluster.owner_of_key(it))).collect();
        shards.iter().for_each(|shard| _ = cluster.failover(shard[0], Failover::Planned));
        shards.iter().zip(keys).for_each(|(shard, key)| cluster.wait_until_linked(shard, key));
    }

    /// Strikes the shards of all `keys` at once, or all voters. A failover may then lack its votes,
    /// so none is waited for.
    pub(crate) fn strike_together(&self, keys: &[&str], dice: &mut Dice) {
        match self {
            Self::One(_) | Self::Sentinel(_) => self.strike(keys[0], dice),
            Self::Quorum(servers) => self.side_by_side(servers, dice, strike_voter),
            Self::Cluster(cluster) => {
                cluster.allow_automatic_failover();
                let owners = || Vec::from_iter(keys.iter().map(|key| cluster.owner_of_key(key)));
                let shards: Vec<_> = owners().into_iter().map(|it| cluster.shard(it)).collect();
                self.side_by_side(&shards, dice, |shard, blow, dice| {
                    strike_shard(shard, blow, dice);
                });
                shards.iter().zip(keys).for_each(|(it, key)| cluster.wait_until_linked(it, key));
                let moved =
                    shards.iter().zip(owners()).filter(|(old, new)| old[0].port() != new.port());
                println!("{} shards have a new primary", moved.count());
            }
        }
    }

    fn side_by_side<T: Sync>(
        &self,
        targets: &[T],
        dice: &mut Dice,
        strike: fn(&T, Blow, &mut Dice),
    ) {
        thread::scope(|scope| {
            for (number, target) in targets.iter().enumerate() {
                let blow = self.pick_blow(dice);
                let mut own_dice = Dice::seeded(dice.below(u64::MAX));
                println!("{number}: {blow:?}");
                scope.spawn(move || strike(target, blow, &mut own_dice));
                // Elections that begin in the same instant split the votes.
                thread::sleep(Duration::from_millis(100 + dice.below(300)));
            }
        });
    }
}

fn strike_voter(server: &Server, blow: Blow, dice: &mut Dice) {
    match blow {
        Blow::Killed | Blow::Stopped => fell(server, blow, dice),
        _ => drop(server.admin().kill_clients()),
    }
}

/// `shard` begins with its primary.
fn strike_shard(shard: &[&Server], blow: Blow, dice: &mut Dice) {
    let how = match blow {
        Blow::Killed | Blow::Stopped => return fell(shard[0], blow, dice),
        Blow::Orderly => Failover::Planned,
        Blow::Overthrown(how) => how,
    };
    // The roles may have changed again, so a refusal is no failure.
    let _ = shard[shard.len() - 1].admin().try_cmd(how.command());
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
