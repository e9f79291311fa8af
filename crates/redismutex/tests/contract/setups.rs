//! The setups on which the contract runs: single servers, Sentinel, Cluster and quorums.

use redismutex_testkit::{Admin, Cluster, Flavor, Reply, Sentinels, Server};
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock, Mutex};

/// Where the locks are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setup {
    One(Flavor),
    Sentinel,
    Cluster,
    /// Several servers that vote, of which some are dead.
    Quorum {
        voters: usize,
        dead: usize,
    },
}

/// Running servers, shared by all tests: their keys are random.
pub(crate) enum Running {
    One(Server),
    Sentinel(Sentinels),
    Cluster(Cluster),
    Quorum(Vec<Server>),
}

type Started = Vec<(Setup, Arc<Running>)>;

static STARTED: LazyLock<Mutex<Started>> = LazyLock::new(Mutex::default);

impl Running {
    pub(crate) fn at(setup: Setup, behaviour: &str) -> Option<Arc<Self>> {
        if let Setup::One(flavor) = setup {
            flavor.find_or_say(behaviour)?;
        }
        let mut started = STARTED.lock().unwrap();
        if let Some((_, running)) = started.iter().find(|(known, _)| *known == setup) {
            return Some(running.clone());
        }
        let running = Arc::new(Self::start(setup));
        started.push((setup, running.clone()));
        Some(running)
    }

    fn start(setup: Setup) -> Self {
        match setup {
            Setup::One(flavor) => Self::One(Server::builder().flavor(flavor).start()),
            Setup::Sentinel => Self::Sentinel(Sentinels::start()),
            Setup::Cluster => Self::Cluster(Cluster::start()),
            Setup::Quorum { voters, dead } => {
                let servers: Vec<_> = (0..voters).map(|_| Server::start()).collect();
                servers[..dead].iter().for_each(Server::kill9);
                Self::Quorum(servers)
            }
        }
    }

    pub(crate) fn urls(&self) -> Vec<String> {
        match self {
            Self::One(server) => vec![server.url()],
            Self::Sentinel(sentinels) => vec![sentinels.url()],
            Self::Cluster(cluster) => vec![cluster.url()],
            Self::Quorum(servers) => servers.iter().map(Server::url).collect(),
        }
    }

    pub(crate) fn has_queue(&self) -> bool {
        !matches!(self, Self::Quorum(_))
    }

    pub(crate) fn seen(&self, key: &str) -> Seen {
        match self {
            Self::One(server) => Seen::of([server]),
            // Nothing fails over here.
            Self::Sentinel(sentinels) => Seen::of([&sentinels.servers()[0]]),
            Self::Cluster(cluster) => Seen::of([cluster.owner_of_key(key)]),
            Self::Quorum(servers) => Seen::of(servers),
        }
    }
}

/// The servers that have a say about a key, seen from outside. Of several, what the majority has
/// counts.
pub(crate) struct Seen {
    admins: Vec<Admin>,
    quorum: usize,
}

impl Seen {
    fn of<'a>(servers: impl IntoIterator<Item = &'a Server>) -> Self {
        let servers: Vec<_> = servers.into_iter().collect();
        let quorum = servers.len() / 2 + 1;
        let admins = servers.iter().filter(|it| it.is_awake()).map(|it| it.admin()).collect();
        Self { admins, quorum }
    }

    /// What most servers answer.
    pub(crate) fn cmd(&self, args: &[&str]) -> Reply {
        let replies: Vec<_> = self.admins.iter().map(|admin| admin.cmd(args)).collect();
        let same = |reply: &Reply| replies.iter().filter(|other| *other == reply).count();
        replies.iter().max_by_key(|reply| same(reply)).unwrap().clone()
    }

    /// The lock record, where a majority has the same.
    pub(crate) fn get(&self, key: &str) -> Option<String> {
        let records: Vec<_> = self.admins.iter().filter_map(|admin| admin.get(key)).collect();
        let same = |it: &String| records.iter().filter(|other| *other == it).count();
        records.iter().find(|it| same(it) >= self.quorum).cloned()
    }

    pub(crate) fn del(&self, key: &str) {
        for admin in &self.admins {
            admin.del(key);
        }
    }

    /// How long a majority keeps the key; where fewer have it, how long they do.
    pub(crate) fn pttl(&self, key: &str) -> i64 {
        let mut left: Vec<_> = self.admins.iter().map(|admin| admin.pttl(key)).collect();
        left.retain(|left| *left != -2);
        left.sort_unstable();
        left.get(left.len().saturating_sub(self.quorum)).copied().unwrap_or(-2)
    }

    pub(crate) fn keys_matching(&self, pattern: &str) -> BTreeSet<String> {
        self.admins.iter().flat_map(|admin| admin.keys_matching(pattern)).collect()
    }

    /// Turns the connection to the first server into a `MONITOR` feed.
    pub(crate) fn monitor(mut self) -> Admin {
        let admin = self.admins.swap_remove(0);
        assert!(!admin.cmd(&["MONITOR"]).is_error());
        admin
    }

    pub(crate) fn client_count(&self) -> usize {
        self.admins.iter().map(Admin::client_count).max().unwrap()
    }
}
