//! Starts a cluster or Sentinel services, and causes each kind of failover in them.

use crate::LEASE;
use crate::plain_lock::Finder;
use redismutex_core::protocol::slot_of;
use redismutex_testkit::cluster::Failover;
use redismutex_testkit::{Admin, Cluster, Rng, Sentinels, Server, random_key};
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::thread::sleep;

/// How a primary is lost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct How {
    /// Which replicas do not hear of the last grants.
    pub(crate) behind: Behind,
    /// It dies, and restarts without data. Otherwise it stands still and goes on later.
    pub(crate) dies: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Behind {
    Nobody,
    /// The one that takes over. The other has everything, and cannot be reached just then.
    Next,
    All,
}

impl How {
    pub(crate) fn any(rng: &mut Rng) -> Self {
        let behind = *rng.pick(&[Behind::Nobody, Behind::Next, Behind::All]);
        Self { behind, dies: rng.chance(0.5) }
    }

    /// Loses the primary, lets `replace` find another one, and mends everything. Returns the new
    /// primary.
    fn happen<'a>(
        self,
        old: &Server,
        replicas: &[&'a Server],
        replace: impl FnOnce() -> &'a Server,
    ) -> &'a Server {
        let [next, others @ ..] = replicas else { panic!("{old:?} has no replica") };
        match self.behind {
            Behind::Nobody => {}
            Behind::Next => next.lose_touch(old),
            Behind::All => replicas.iter().for_each(|replica| replica.lose_touch(old)),
        }
        // Locks change hands.
        sleep(LEASE * 3 / 4);
        let unreachable: Vec<_> = match self.behind {
            Behind::Next => others.iter().map(|other| other.pause()).collect(),
            _ => Vec::new(),
        };
        let stands_still = match self.dies {
            true => {
                old.kill9();
                None
            }
            false => Some(old.pause()),
        };
        let new = replace();
        drop(unreachable);
        sleep(LEASE / 4);
        match stands_still {
            Some(pause) => pause.resume(),
            None => old.restart(),
        }
        // Also the old one: Sentinels may have made it write down that it is out of touch.
        replicas.iter().copied().chain([old]).for_each(Server::catch_up);
        new
    }
}

/// The login of a user who may do everything but `INFO`.
const WITHOUT_INFO: &str = "uninformed:secret@";
const USER_WITHOUT_INFO: &str = "uninformed on >secret ~* &* +@all -info";
/// How many primaries there are.
const SHARDS: usize = 3;

/// The servers of a run: a cluster, or services with Sentinels.
pub(crate) struct Stage {
    setup: Setup,
    shards: Vec<Shard>,
}

enum Setup {
    Cluster(Cluster),
    Services(Vec<Sentinels>),
}

/// A primary with its replicas, and two hash tags in two of its slots.
pub(crate) struct Shard {
    number: usize,
    pub(crate) tag: String,
    pub(crate) other_tag: String,
    /// The slots of the primary, or all slots if there is no cluster.
    slots: Vec<RangeInclusive<u16>>,
}

impl Shard {
    /// A never-used key in any slot of the shard but that of `other_tag`.
    pub(crate) fn new_key(&self) -> String {
        let fits = |key: &String| {
            let slot = slot_of(key.as_bytes());
            slot != slot_of(self.other_tag.as_bytes())
                && self.slots.iter().any(|slots| slots.contains(&slot))
        };
        std::iter::repeat_with(random_key).find(fits).unwrap()
    }
}

impl Stage {
    /// Three primaries with two replicas each.
    pub(crate) fn cluster() -> Self {
        Self::of_cluster(Cluster::builder().replicas(2).arg("user", USER_WITHOUT_INFO).start())
    }

    pub(crate) fn of_cluster(cluster: Cluster) -> Self {
        let shard = |number: usize| {
            let [tag, other_tag] = [(); 2].map(|()| cluster.key_at(&cluster.servers()[number]));
            Shard { number, tag, other_tag, slots: cluster.slots_of(&cluster.servers()[number]) }
        };
        let shards = (0..SHARDS).map(shard).collect();
        Self { setup: Setup::Cluster(cluster), shards }
    }

    /// Three services with two replicas each.
    pub(crate) fn services() -> Self {
        let service = |_| {
            let builder = Sentinels::builder().replicas(2).parallel_syncs(2).quick(true);
            builder.arg("user", USER_WITHOUT_INFO).start()
        };
        Self::of_services((0..SHARDS).map(service).collect())
    }

    pub(crate) fn of_service(service: Sentinels) -> Self {
        Self::of_services(vec![service])
    }

    fn of_services(services: Vec<Sentinels>) -> Self {
        let shard = |number| {
            let [tag, other_tag] = ["a", "b"].map(|name| format!("{name}{number}"));
            Shard { number, tag, other_tag, slots: std::iter::once(0..=u16::MAX).collect() }
        };
        let shards = (0..services.len()).map(shard).collect();
        Self { setup: Setup::Services(services), shards }
    }

    pub(crate) fn as_cluster(&self) -> &Cluster {
        let Setup::Cluster(cluster) = &self.setup else { panic!("the stage has no cluster") };
        cluster
    }

    pub(crate) fn as_service(&self) -> &Sentinels {
        let Setup::Services(services) = &self.setup else { panic!("the stage has no Sentinels") };
        &services[0]
    }

    pub(crate) fn name(&self) -> &'static str {
        match self.setup {
            Setup::Cluster(_) => "cluster",
            Setup::Services(_) => "Sentinel",
        }
    }

    pub(crate) fn url(&self, shard: &Shard) -> String {
        match &self.setup {
            Setup::Cluster(cluster) => cluster.bare_url(),
            Setup::Services(services) => services[shard.number].bare_url(),
        }
    }

    /// For a user who does not hear of the server's history, neither from the server nor from
    /// others.
    pub(crate) fn url_without_history(&self, shard: &Shard) -> String {
        let url = self.url(shard).replacen("://", &format!("://{WITHOUT_INFO}"), 1);
        match self.setup {
            Setup::Cluster(_) => url,
            // A database of its own, without the record that others write.
            Setup::Services(_) => url.strip_suffix('0').unwrap().to_owned() + "1",
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        match &self.setup {
            Setup::Cluster(cluster) => cluster.servers()[0].dir(),
            Setup::Services(services) => services[0].sentinels()[0].dir(),
        }
    }

    /// Connects to a server that clients may take for the primary.
    pub(crate) fn finder(&self, shard: &Shard) -> Finder {
        match &self.setup {
            Setup::Cluster(cluster) => {
                let nodes: Vec<_> = cluster.servers().iter().map(Server::address).collect();
                Arc::new(move || {
                    let mut rng = Rng::any();
                    (0..nodes.len()).find_map(|_| Admin::connect_tcp(*rng.pick(&nodes)).ok())
                })
            }
            Setup::Services(services) => {
                let sentinels = services[shard.number].sentinels();
                let sentinels: Vec<_> = sentinels.iter().map(Server::address).collect();
                Arc::new(move || {
                    let sentinel = Admin::connect_tcp(*Rng::any().pick(&sentinels)).ok()?;
                    let asked = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", Sentinels::SERVICE];
                    let named = sentinel.cmd(&asked);
                    let port = named.parts().get(1)?.int()?.try_into().ok()?;
                    Admin::connect_tcp((Ipv4Addr::LOCALHOST, port).into()).ok()
                })
            }
        }
    }

    pub(crate) fn shards(&self) -> &[Shard] {
        &self.shards
    }

    /// Replaces the primary of a shard by a replica.
    pub(crate) fn fail_over(&self, shard: &Shard, how: How) {
        match &self.setup {
            Setup::Cluster(cluster) => {
                let old = cluster.owner_of_key(&shard.tag);
                let replicas: Vec<_> = cluster.shard(old).into_iter().skip(1).collect();
                let replace = || cluster.failover(old, Failover::Takeover);
                let new = how.happen(old, &replicas, replace);
                let all = cluster.shard(new).into_iter();
                all.filter(|it| it.port() != new.port()).for_each(|it| it.wait_until_linked(new));
            }
            Setup::Services(services) => {
                let service = &services[shard.number];
                let old = service.primary();
                // Which replica takes over is the Sentinels' choice.
                let behind = if how.behind == Behind::Next { Behind::All } else { how.behind };
                let replace = || service.replacement_of(old);
                How { behind, ..how }.happen(old, &service.replicas(), replace);
                service.wait_until_linked();
            }
        }
    }
}
