//! Tells the nodes of our cluster from those of another cluster, by their CLUSTER NODES.
//!
//! A *member* lists a known node other than itself. Its own id proves nothing: a new node has an
//! unknown id, and a node keeps its id when it is reset and joins another cluster.
//!
//! Any other server is a *stranger*. The seeds (the hosts of the URL) define which cluster is
//! meant, so a stranger at a seed replaces the known nodes, unless another seed has a veto:
//!
//! | the other seed | vetoes | until it |
//! |---|---|---|
//! | was a member when last connected to | a known node that has the same slots as before | is down, or a stranger |
//! | | any other stranger | is a stranger |
//! | was never connected to | any stranger but that known node | fails, or is a stranger |
//!
//! A seed that the application's client has dropped has no veto. Nor can any seed veto a node that
//! only this client has discovered: its list comes from one slot map, whose replicas may have died.

use super::warnings::Warnings;
use crate::net::config::{Endpoint, HostPort, ServerAddress};
use redismutex_core::engine::Reply;
use redismutex_core::engine::handshake::replies::{sent, text, unless_refused};
use redismutex_core::protocol::Fault;
use redismutex_core::sync::{Mutex, lock};

const NO_NODE_IDS: &str = "the server refuses CLUSTER NODES: a node of another cluster at an \
                           announced address is not noticed and may grant a lock twice, which \
                           gives two holders";
const VETOED: &str = "it is not in the same cluster as the other hosts of the URL (if those are \
                      gone for good, update the URL and restart this process)";

/// The cluster nodes that one mutex knows.
pub(crate) struct ClusterMembers(Mutex<Membership>);

struct Membership {
    /// The last reply to CLUSTER NODES from a member.
    nodes: Vec<ListedNode>,
    seeds: Vec<Seed>,
    /// Whether a seed was vetoed since a member was last admitted.
    is_disputed: bool,
}

struct Seed {
    host: HostPort,
    is_in_url: bool,
    /// Whether the last lookup at the application's client has lacked it.
    is_dropped: bool,
    last_seen: Seen,
    /// Whether an attempt has failed since the last admission, or for a member since the dispute
    /// began.
    is_down: bool,
}

/// The kind of server that a seed led to at its last connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Seen {
    Never,
    Member,
    Stranger,
}

/// One line of CLUSTER NODES.
struct ListedNode {
    id: String,
    /// `ip:port`, without brackets around IPv6.
    address: String,
    is_myself: bool,
    slots: Vec<String>,
}

impl ListedNode {
    fn parse(line: &str) -> Self {
        // <id> <ip:port@bus> <flags> <primary> <ping> <pong> <epoch> <link> <slots>...
        let field = |at| line.split(' ').nth(at).unwrap_or_default();
        Self {
            id: field(0).to_owned(),
            address: field(1).split('@').next().unwrap_or_default().to_owned(),
            is_myself: field(2).contains("myself"),
            slots: line.split(' ').skip(8).map(str::to_owned).collect(),
        }
    }
}

impl Seed {
    fn new(host: HostPort, is_in_url: bool) -> Self {
        Self { host, is_in_url, is_dropped: false, last_seen: Seen::Never, is_down: false }
    }
}

impl ClusterMembers {
    pub(crate) fn new(hosts: Vec<HostPort>) -> Self {
        let mut known = Membership { nodes: Vec::new(), seeds: Vec::new(), is_disputed: false };
        hosts.into_iter().for_each(|host| known.add(Seed::new(host, true)));
        Self(Mutex::new(known))
    }

    pub(super) fn is_seed(&self, address: &ServerAddress) -> bool {
        lock(&self.0).seed_at(&address.endpoint).is_some()
    }

    /// The newest come first.
    pub(crate) fn seeds(&self) -> Vec<HostPort> {
        lock(&self.0).seeds.iter().map(|seed| seed.host.clone()).collect()
    }

    /// Takes the nodes of the application's client. The hosts of the URL stay, because that client
    /// forgets a name once it has addresses.
    pub(crate) fn on_lookup(&self, hosts: Vec<HostPort>) {
        if hosts.is_empty() {
            return;
        }
        let mut known = lock(&self.0);
        known.seeds.iter_mut().for_each(|seed| seed.is_dropped = !hosts.contains(&seed.host));
        known.seeds.retain(|seed| seed.is_in_url || !seed.is_dropped);
        hosts.into_iter().for_each(|host| known.add(Seed::new(host, false)));
        known.seeds.sort_by_key(|seed| (seed.is_in_url, seed.is_dropped));
    }

    pub(crate) fn on_failed_attempt(&self, address: &ServerAddress, fault: &Fault) {
        let mut known = lock(&self.0);
        if let Some(at) = known.seed_at(&address.endpoint) {
            known.seeds[at].is_down = match known.seeds[at].last_seen {
                Seen::Member => known.is_disputed && fault.may_be_outage(),
                // One that refuses the login has not shown that it is a member, and never may.
                Seen::Never | Seen::Stranger => fault.may_be_outage() || fault.is_wrong_setting(),
            };
        }
    }

    pub(super) async fn verify(
        &self,
        nodes: Reply,
        address: &ServerAddress,
        warnings: &Warnings,
    ) -> Result<(), Fault> {
        let nodes = sent(nodes).await;
        // A single server refuses the slot map too, and that error names the remedy.
        let is_single = nodes.as_ref().is_err_and(Fault::is_outside_cluster);
        let nodes = unless_refused(nodes)?.as_ref().and_then(text);
        if !self.admit(nodes.as_deref().unwrap_or_default(), address) {
            let why = match self.is_seed(address) {
                true => VETOED,
                false => "the server there is not a node of this cluster",
            };
            return Err(Fault::not_sent(why).of_stranger());
        }
        if nodes.is_none() && !is_single {
            warnings.once(NO_NODE_IDS, address);
        }
        Ok(())
    }

    /// Whether the server that answered CLUSTER NODES with `nodes` may be used.
    fn admit(&self, nodes: &str, address: &ServerAddress) -> bool {
        let nodes: Vec<_> = nodes.lines().map(ListedNode::parse).collect();
        let has_slots = nodes.iter().any(|node| !node.slots.is_empty());
        // After `CLUSTER RESET` a seed has no slots and grants nothing, so it is accepted without
        // replacing the known nodes.
        let is_reset = !nodes.is_empty() && !has_slots;
        let mut known = lock(&self.0);
        let seed = known.seed_at(&address.endpoint);
        let is_admitted = known.is_member(&nodes)
            || seed.is_some_and(|at| is_reset || !known.is_vetoed(&known.seeds[at], &nodes));
        let is_member = is_admitted && has_slots;
        if let Some(at) = seed {
            known.seeds[at].last_seen = if is_member { Seen::Member } else { Seen::Stranger };
            known.is_disputed |= !is_admitted;
        }
        if is_member {
            known.nodes = nodes;
            known.is_disputed = false;
            known.seeds.iter_mut().for_each(|seed| seed.is_down = false);
        }
        is_admitted
    }
}

impl Membership {
    fn add(&mut self, seed: Seed) {
        if self.seeds.iter().all(|known| known.host != seed.host) {
            self.seeds.push(seed);
        }
    }

    fn seed_at(&self, endpoint: &Endpoint) -> Option<usize> {
        let Endpoint::Tcp(host) = endpoint else { return None };
        self.seeds.iter().position(|seed| seed.host == *host)
    }

    fn find(&self, node: &ListedNode) -> Option<&ListedNode> {
        self.nodes.iter().find(|known| known.id == node.id)
    }

    fn is_member(&self, nodes: &[ListedNode]) -> bool {
        let is_evidence = |node: &&ListedNode| !node.is_myself || self.nodes.len() == 1;
        self.nodes.is_empty() || nodes.iter().filter(is_evidence).any(|it| self.find(it).is_some())
    }

    /// Applies the table above to the `stranger` that lists `nodes`.
    fn is_vetoed(&self, stranger: &Seed, nodes: &[ListedNode]) -> bool {
        // `CLUSTER RESET` would have taken its slots.
        let has_same_slots = nodes.iter().any(|node| {
            !node.slots.is_empty() && self.find(node).is_some_and(|known| known.slots == node.slots)
        });
        let address = format!("{}:{}", stranger.host.host, stranger.host.port);
        let is_new_address =
            stranger.last_seen == Seen::Never && self.nodes.iter().all(|it| it.address != address);
        if is_new_address && !stranger.is_in_url {
            return false;
        }
        let has_veto = |seed: &Seed| match seed.last_seen {
            _ if seed.is_dropped || seed.host == stranger.host => false,
            Seen::Member => !(has_same_slots && seed.is_down),
            Seen::Never => !(has_same_slots || seed.is_down),
            Seen::Stranger => false,
        };
        self.seeds.iter().any(has_veto)
    }
}

#[cfg(test)]
mod tests;
