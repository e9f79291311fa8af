//! Asks the servers behind the URLs, all in parallel, and keeps their answers as plain data.

pub(crate) mod facts;
mod plan;
pub(crate) mod readiness;
mod sentinel;
mod visit;

pub(crate) use facts::text_of;
pub(crate) use plan::{Depth, can_stop, has_sentinels, is_cluster, opens_keys_early};

use crate::exit::{Failure, UNAVAILABLE};
use facts::{Facts, PrimaryFacts};
use plan::Preparation;
use redismutex::blocking::{RedisMutex, Server};
use redismutex::unstable::pause::Primary;
use redismutex::unstable::{UrlSummary, peers};
use redismutex_core::Deployment;
use redismutex_core::protocol::Fault;
use redismutex_core::text::{split_hint, with_hint};
use std::collections::BTreeSet;
use std::thread;
use visit::Listed;

const INDEPENDENT_VOTERS: &str = "this is a replica, and a quorum needs independent primaries: if \
    it follows another server of the quorum, end that replication, or else name its primary";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// A server that grants locks. A voter that cannot be reached has one, with the error.
    Primary,
    /// A server that a primary, its cluster or its Sentinels list as a replica.
    Replica,
    Sentinel,
    /// A host in a cluster's URL that is not known to be one of the primaries or replicas.
    Seed,
}

/// One server of a survey.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) role: Role,
    /// The index of its URL in [`Survey::urls`].
    pub(crate) voter: usize,
    /// For a primary, a URL without secrets. For the others, `host:port`.
    pub(crate) address: String,
    /// For a replica, the index of its primary in [`Survey::nodes`].
    pub(crate) primary: Option<usize>,
    /// Whether this replica has become a second primary.
    pub(crate) is_promoted: bool,
    /// The settings of its own URL. A client does not merge those of a quorum.
    pub(crate) settings: Deployment,
    /// The error is that the server cannot be reached, refuses the login, fell silent, or is not
    /// the replica that was listed.
    pub(crate) facts: Result<Facts, Failure>,
}

impl Node {
    /// `None` unless this is a primary that has answered.
    pub(crate) fn as_primary(&self) -> Option<&PrimaryFacts> {
        self.facts.as_ref().ok()?.primary.as_ref()
    }

    /// See [`PrimaryFacts::stop`].
    pub(crate) fn stop(&self) -> Option<&Fault> {
        self.as_primary()?.stop.as_ref()
    }

    /// The id that tells a server from others, under whichever address it answers.
    pub(crate) fn id(&self) -> Option<&str> {
        let facts = self.facts.as_ref().ok()?;
        facts.field("run_id").or_else(|| facts.sentinel.as_ref()?.id.as_deref())
    }

    fn is_same_server(&self, other: &Self) -> bool {
        let has_same_host = other.address.split('/').any(|part| part == self.address);
        self.voter == other.voter
            && (has_same_host || self.id().is_some() && self.id() == other.id())
    }
}

/// A primary or a replica that has just answered, for the probes of a tool.
pub(crate) struct Visit<'a> {
    pub(crate) node: &'a Node,
    pub(crate) server: &'a Server,
    pub(crate) mutex: &'a RedisMutex,
    /// `None` at a replica.
    pub(crate) primary: Option<&'a Primary>,
}

/// The answers of all servers.
#[derive(Clone, Debug)]
pub(crate) struct Survey {
    /// The URL of each voter. Only a quorum has several.
    pub(crate) urls: Vec<UrlSummary>,
    /// Sorted by role, and then by voter.
    pub(crate) nodes: Vec<Node>,
}

impl Survey {
    /// `urls` are those of `mutex`, which need not be connected.
    pub(crate) fn take(mutex: &RedisMutex, urls: &[UrlSummary], depth: Depth) -> Self {
        Self::with_probe(mutex, urls, depth, &|_| ()).0
    }

    /// Also runs `probe` at each primary and replica that answers, on the thread of its visit. The
    /// results are in the order of [`Self::nodes`].
    pub(crate) fn with_probe<P: Send>(
        mutex: &RedisMutex,
        urls: &[UrlSummary],
        depth: Depth,
        probe: &(dyn Fn(&Visit<'_>) -> P + Sync),
    ) -> (Self, Vec<Option<P>>) {
        Self::by(&Surveyor { mutex, urls, depth, prepare: &|_| Ok(()), probe })
    }

    /// For `pause`: runs `prepare` at each primary before its pause is read, and returns the
    /// primaries that have answered. An error of `prepare` stands in for the pause.
    pub(crate) fn after(
        mutex: &RedisMutex,
        urls: &[UrlSummary],
        prepare: Preparation<'_>,
    ) -> (Self, Vec<Option<Primary>>) {
        let probe = &|visit: &Visit<'_>| visit.primary.cloned();
        let (survey, primaries) =
            Self::by(&Surveyor { mutex, urls, depth: Depth::Slots, prepare, probe });
        (survey, primaries.into_iter().map(Option::flatten).collect())
    }

    fn by<P: Send>(surveyor: &Surveyor<'_, P>) -> (Self, Vec<Option<P>>) {
        let Surveyor { urls, depth, .. } = *surveyor;
        let mut visited = surveyor.named_servers();
        if depth == Depth::Everything {
            let nodes: Vec<_> = visited.iter().map(|(node, _)| node).collect();
            let visit = |(at, address): (usize, String)| surveyor.replica(at, nodes[at], address);
            let replicas = in_parallel(listed_replicas(&nodes), visit);
            visited.extend(replicas);
            visited.sort_by_key(|(node, _)| node.role);
        }
        let mut survey = Self { urls: urls.to_vec(), nodes: Vec::new() };
        let mut results = Vec::new();
        for (node, result) in visited {
            if node.role == Role::Primary || !survey.nodes.iter().any(|it| node.is_same_server(it))
            {
                survey.nodes.push(node);
                results.push(result);
            }
        }
        (survey, results)
    }

    pub(crate) fn with_role(&self, role: Role) -> impl Iterator<Item = &Node> + Clone {
        self.nodes.iter().filter(move |node| node.role == role)
    }
}

/// A node, and the result of the probe there.
type Visited<P> = (Node, Option<P>);

struct Surveyor<'a, P> {
    mutex: &'a RedisMutex,
    urls: &'a [UrlSummary],
    depth: Depth,
    prepare: Preparation<'a>,
    probe: &'a (dyn Fn(&Visit<'_>) -> P + Sync),
}

impl<P: Send> Surveyor<'_, P> {
    /// Visits the servers that the URLs lead to: all but the replicas.
    fn named_servers(&self) -> Vec<Visited<P>> {
        let voters = 0..self.urls.len();
        let mut targets: Vec<_> =
            voters.clone().map(|it| (Role::Primary, it, String::new())).collect();
        if self.depth == Depth::Everything {
            for voter in voters {
                let sentinels = peers::sentinels(self.mutex, voter).into_iter();
                targets.extend(sentinels.map(|address| (Role::Sentinel, voter, address)));
                targets
                    .extend(seeds(&self.urls[voter]).map(|it| (Role::Seed, voter, it.to_owned())));
            }
        }
        let skips_voters = self.depth < Depth::Slots && self.urls.len() > 1;
        let connected = skips_voters.then(|| self.mutex.servers_by_voter().ok()).flatten();
        let is_skipped =
            |voter| connected.as_ref().is_some_and(|it| it.get(voter).is_none_or(Vec::is_empty));
        let visit = |(role, voter, address): (Role, usize, String)| match role {
            Role::Primary if is_skipped(voter) => {
                vec![self.unreachable(voter, Failure::new(UNAVAILABLE, "it is not connected"))]
            }
            Role::Primary => self.primaries(voter),
            Role::Sentinel => {
                let facts = sentinel::ask(self.mutex, voter, &address);
                vec![(self.node(role, voter, address, facts), None)]
            }
            Role::Seed | Role::Replica => {
                let facts = visit::seed(&peers::server_at(self.mutex, voter, &address));
                vec![(self.node(role, voter, address, facts), None)]
            }
        };
        in_parallel(targets, visit).into_iter().flatten().collect()
    }

    fn primaries(&self, voter: usize) -> Vec<Visited<P>> {
        let url = &self.urls[voter];
        let visit = |primary: Primary| {
            let facts =
                visit::primary(self.mutex, &primary, self.urls, voter, self.depth, self.prepare);
            let node = self.node(Role::Primary, voter, primary.address(), facts);
            self.probed(node, &primary.server(), Some(&primary))
        };
        match Primary::of_voter(self.mutex, voter, url.deployment.longest_lease) {
            Ok(primaries) => in_parallel(primaries, visit),
            Err(error) => vec![self.unreachable(voter, error.into())],
        }
    }

    fn unreachable(&self, voter: usize, mut failure: Failure) -> Visited<P> {
        if is_replica_in_quorum(self.urls, voter, &failure) {
            // The usual hint, to connect to its primary, may give that server two votes.
            failure.message = with_hint(split_hint(&failure.message).0, INDEPENDENT_VOTERS);
        }
        (self.node(Role::Primary, voter, self.urls[voter].address.clone(), Err(failure)), None)
    }

    /// `at` is the index of `primary`.
    fn replica(&self, at: usize, primary: &Node, address: String) -> Visited<P> {
        let server = peers::server_at(self.mutex, primary.voter, &address);
        let listed = visit::replica(&server, primary.facts.as_ref().ok());
        let is_promoted = matches!(listed, Ok(Listed::Promoted));
        let facts = listed.and_then(|listed| match listed {
            Listed::Replica(facts) => Ok(*facts),
            Listed::Promoted | Listed::Stranger => {
                Err(Failure::new(UNAVAILABLE, "the server there does not follow this primary"))
            }
        });
        let node = self.node(Role::Replica, primary.voter, address, facts);
        self.probed(Node { primary: Some(at), is_promoted, ..node }, &server, None)
    }

    fn node(
        &self,
        role: Role,
        voter: usize,
        address: String,
        facts: Result<Facts, Failure>,
    ) -> Node {
        let settings = self.urls[voter].deployment;
        Node { role, voter, address, primary: None, is_promoted: false, settings, facts }
    }

    fn probed(&self, node: Node, server: &Server, primary: Option<&Primary>) -> Visited<P> {
        let result = node
            .facts
            .is_ok()
            .then(|| (self.probe)(&Visit { node: &node, server, mutex: self.mutex, primary }));
        (node, result)
    }
}

/// Whether `failure` shows that the address of a quorum's voter leads to a replica.
pub(crate) fn is_replica_in_quorum(urls: &[UrlSummary], voter: usize, failure: &Failure) -> bool {
    urls.len() > 1 && !has_sentinels(&urls[voter]) && failure.has(Fault::is_from_replica)
}

/// The `host:port` of each seed, if `url` is a cluster's.
fn seeds(url: &UrlSummary) -> impl Iterator<Item = &str> {
    let hosts = if is_cluster(url) { &url.hosts[..] } else { &[] };
    hosts.iter().map(String::as_str)
}

/// The index of each primary, with the address of each replica that anyone lists for it.
fn listed_replicas(nodes: &[&Node]) -> Vec<(usize, String)> {
    let mut listed = BTreeSet::new();
    for (at, primary) in
        nodes.iter().copied().enumerate().filter(|(_, it)| it.role == Role::Primary)
    {
        let is_witness = |it: &&Node| {
            std::ptr::eq(*it, primary) || it.role == Role::Sentinel && it.voter == primary.voter
        };
        let facts =
            nodes.iter().copied().filter(is_witness).filter_map(|it| it.facts.as_ref().ok());
        listed.extend(facts.flat_map(Facts::listed_replicas).map(|address| (at, address)));
    }
    listed.into_iter().collect()
}

/// Maps each item on a thread of its own. Without a thread to spare, this one does the work.
pub(crate) fn in_parallel<T: Clone + Send, R: Send>(
    items: Vec<T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    if items.len() == 1 {
        return items.into_iter().map(work).collect();
    }
    let work = &work;
    thread::scope(|scope| {
        let start = |item: T| {
            let copy = item.clone();
            thread::Builder::new().spawn_scoped(scope, move || work(copy)).map_err(|_| item)
        };
        let started: Vec<_> = items.into_iter().map(start).collect();
        let finish = |started: Result<thread::ScopedJoinHandle<'_, R>, T>| match started {
            Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            Err(item) => work(item),
        };
        started.into_iter().map(finish).collect()
    })
}
