//! All that the checks may read, and what they derive from the facts of one server.

use super::finding::Finding;
use super::probes::acl::{Denial, MissingRules};
use super::probes::{PrimaryProbe, Probe};
use super::user::AclUser;
use crate::exit::Failure;
use crate::report::pause::Pause;
use crate::tools::survey::facts::{Facts, Fields, SentinelView, address_in};
use crate::tools::survey::{Node, Role, Survey, has_sentinels, is_cluster};
use redismutex::unstable::pause::PauseStatus;
use redismutex::unstable::{PublicUrl, UrlSummary};
use redismutex_core::Deployment;
use redismutex_core::engine::handshake::evicts_when_full;
use redismutex_core::protocol::Fault;
use redismutex_core::protocol::failover::reading::ListedReplicas;
use std::time::Duration;

/// The remedy that other checks give, so that the ACL rules appear once.
pub(super) const SEE_RULES: &str = "apply the rules of the check acl";

#[derive(Clone, Copy)]
pub(super) struct Evidence<'a> {
    pub(super) survey: &'a Survey,
    /// In the order of the survey's nodes.
    pub(super) probes: &'a [Option<Probe>],
    pub(super) user: &'a AclUser,
    /// The URL of each voter, as the user has written it.
    pub(super) urls: &'a [PublicUrl],
    /// Why the ACL refuses the test lock, if no rule can be printed for that.
    pub(super) acl_obstacle: Option<&'static str>,
    /// The pause as the inspection of a lock shows it.
    pub(super) inspected_pause: Option<Pause>,
    pub(super) test_lock: TestLock,
}

/// What has become of the test lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TestLock {
    Untried,
    Refused,
    /// It was granted without the full scripts.
    FellBack,
    Granted,
}

impl<'a> Evidence<'a> {
    pub(super) fn hosts(self) -> impl Iterator<Item = Host<'a>> + Clone {
        (0..self.survey.nodes.len()).map(move |at| Host { evidence: self, at })
    }

    pub(super) fn primaries(self) -> impl Iterator<Item = Host<'a>> + Clone {
        self.hosts().filter(|host| host.is(Role::Primary))
    }

    pub(super) fn is_quorum(self) -> bool {
        self.survey.urls.len() > 1
    }

    /// Whether the check `acl` has something to say of a primary.
    pub(super) fn lacks_rules(self) -> bool {
        let is_nothing = |denial: &Denial| *denial == Denial::Rules(MissingRules::default());
        self.primaries().filter_map(Host::denial).any(|denial| !is_nothing(denial))
    }

    /// The remedy for a failure that the ACL may have caused. `None` if no rule is missing.
    pub(super) fn acl_remedy(self) -> Option<&'static str> {
        self.acl_obstacle.or(self.lacks_rules().then_some(SEE_RULES))
    }
}

/// What keeps a primary that has been replaced from granting locks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protection {
    /// So many replicas must have each lease.
    Acknowledgement(u32),
    /// The URL has `grant_at_once`.
    Waived,
    /// The Sentinels or the cluster.
    Supervisors,
    /// Behind one address, clients watch the replicas.
    Watch,
    /// `acknowledged_by=0` has turned that watch off.
    WatchTurnedOff,
    /// The voters of a quorum have no such watch.
    UnwatchedVoter,
    /// INFO does not show what the watch needs.
    HiddenReplicas,
}

/// One server of the survey.
#[derive(Clone, Copy)]
pub(super) struct Host<'a> {
    pub(super) evidence: Evidence<'a>,
    /// The index in [`Survey::nodes`].
    pub(super) at: usize,
}

/// The finding for a check that could not run because `command` failed.
pub(super) fn unchecked(command: &str, failure: &Failure) -> Finding {
    // The library's advice for NOPERM is about locks, and does not apply here.
    match failure.has(Fault::is_acl_denial) {
        true => Finding::unchecked(format!("this user may not run {command}")),
        false => Finding::unchecked(&failure.message),
    }
}

/// How many of `replicas` form a majority of the servers together with their primary.
pub(super) fn majority_of(replicas: u32) -> u32 {
    replicas.div_ceil(2)
}

impl<'a> Host<'a> {
    pub(super) fn node(self) -> &'a Node {
        &self.evidence.survey.nodes[self.at]
    }

    pub(super) fn is(self, role: Role) -> bool {
        self.node().role == role
    }

    /// Whether this is a primary that has answered.
    pub(super) fn is_read_primary(self) -> bool {
        self.is(Role::Primary) && self.facts().is_some()
    }

    /// Whether this is a primary or a replica that has answered.
    pub(super) fn is_read_server(self) -> bool {
        (self.is(Role::Primary) || self.is(Role::Replica)) && self.facts().is_some()
    }

    pub(super) fn url(self) -> &'a UrlSummary {
        &self.evidence.survey.urls[self.node().voter]
    }

    pub(super) fn settings(self) -> &'a Deployment {
        &self.url().deployment
    }

    pub(super) fn has_sentinels(self) -> bool {
        has_sentinels(self.url())
    }

    pub(super) fn is_cluster(self) -> bool {
        is_cluster(self.url())
    }

    pub(super) fn facts(self) -> Option<&'a Facts> {
        self.node().facts.as_ref().ok()
    }

    pub(super) fn failure(self) -> Option<&'a Failure> {
        self.node().facts.as_ref().err()
    }

    pub(super) fn field(self, name: &str) -> Option<&'a str> {
        self.facts()?.field(name)
    }

    pub(super) fn probe(self) -> Option<&'a PrimaryProbe> {
        self.evidence.probes[self.at].as_ref()?.primary.as_ref()
    }

    /// Whether this primary refuses something that the scripts need to obey a pause.
    pub(super) fn falls_back(self) -> bool {
        self.probe().is_some_and(|it| !it.refusals.is_empty())
    }

    pub(super) fn denial(self) -> Option<&'a Denial> {
        self.evidence.probes[self.at].as_ref()?.denial.as_ref()
    }

    /// The value of a setting. INFO shows some of them to a user that may not run CONFIG.
    pub(super) fn setting(self, name: &str) -> Option<&'a str> {
        let facts = self.facts()?;
        let configured = |name| facts.config.get(name).map(String::as_str);
        let yes_or_no = |field| facts.field(field).map(|it| if it == "1" { "yes" } else { "no" });
        match name {
            _ if self.is(Role::Sentinel) => self.service()?.get(name).map(String::as_str),
            // A lag of 0 turns that protection off.
            "min-replicas-to-write" if configured("min-replicas-max-lag") == Some("0") => Some("0"),
            _ if facts.config.contains_key(name) => configured(name),
            "maxmemory-policy" => facts.field("maxmemory_policy"),
            "appendonly" => yes_or_no("aof_enabled"),
            "replica-read-only" => yes_or_no("slave_read_only"),
            "replica-priority" => facts.field("slave_priority"),
            "min-replicas-to-write" if facts.field("min_slaves_good_slaves").is_some() => Some("1"),
            "min-replicas-to-write" => facts.field("connected_slaves").and(Some("0")),
            _ => None,
        }
    }

    pub(super) fn sentinel(self) -> Option<&'a SentinelView> {
        self.facts()?.sentinel.as_ref()
    }

    /// A Sentinel's reply to SENTINEL MASTER.
    pub(super) fn service(self) -> Option<&'a Fields> {
        self.sentinel()?.service.as_ref()
    }

    pub(super) fn pause(self) -> Option<&'a PauseStatus> {
        self.node().as_primary()?.pause.as_ref().ok()
    }

    /// The least length of a pause at this primary.
    pub(super) fn pause_length(self) -> Option<Duration> {
        let stored = self.pause().and_then(|it| it.length).unwrap_or_default();
        Some(stored.max(self.probe()?.declared))
    }

    /// The name before a finding.
    pub(super) fn name(self) -> String {
        match self.is(Role::Primary) && self.evidence.is_quorum() && !self.is_cluster() {
            true => self.url().address.clone(),
            false => self.place(),
        }
    }

    /// The `host:port` or the socket. It is a URL for a primary that no Sentinel has described.
    pub(super) fn place(self) -> String {
        let address = &self.node().address;
        if self.is(Role::Primary) && self.has_sentinels() {
            let named = self.peers(Role::Sentinel).find_map(|it| address_in(it.service()?));
            return named.unwrap_or_else(|| address.clone());
        }
        let rest = address.split_once("://").map_or(&**address, |it| it.1);
        let before_database =
            if rest.starts_with('/') { rest.rsplit_once("?db=") } else { rest.split_once('/') };
        before_database.map_or(rest, |it| it.0).into()
    }

    /// The id in the node's own line of CLUSTER NODES.
    pub(super) fn cluster_id(self) -> Option<&'a str> {
        let mut lines = self.facts()?.cluster_nodes.as_ref()?.lines();
        let is_own = |line: &&str| line.split(' ').nth(2).is_some_and(|it| it.contains("myself"));
        lines.find(is_own)?.split(' ').next()
    }

    /// The servers of the same URL that have `role`.
    pub(super) fn peers(self, role: Role) -> impl Iterator<Item = Self> + Clone {
        self.evidence.hosts().filter(move |it| it.is(role) && it.node().voter == self.node().voter)
    }

    /// The primary of a replica, or else the server itself.
    pub(super) fn primary(self) -> Self {
        Self { at: self.node().primary.unwrap_or(self.at), ..self }
    }

    pub(super) fn replicas(self) -> impl Iterator<Item = Self> + Clone {
        self.evidence.hosts().filter(move |it| it.node().primary == Some(self.at))
    }

    /// How many replicas follow the primary.
    pub(super) fn connected(self) -> Option<u32> {
        self.primary().facts()?.replica_count()
    }

    /// How many replicas the Sentinels or the cluster list for the primary.
    pub(super) fn listed(self) -> u32 {
        let by_sentinels =
            self.peers(Role::Sentinel).filter_map(|it| it.sentinel()?.replica_count());
        let in_cluster = self.primary().facts().map(|it| it.replicas_in_cluster().len());
        by_sentinels.chain(in_cluster.and_then(|count| count.try_into().ok())).max().unwrap_or(0)
    }

    /// How many replicas the primary has, with those that are known to be down. Otherwise the
    /// verdict would become milder during an incident.
    pub(super) fn replica_count(self) -> u32 {
        let is_supervised = self.has_sentinels() || self.is_cluster();
        let has_had_one =
            !is_supervised && self.primary().facts().is_some_and(Facts::has_had_replica);
        self.connected().unwrap_or(0).max(self.listed()).max(has_had_one.into())
    }

    pub(super) fn acknowledged_by(self) -> u32 {
        self.settings().acknowledged_by.unwrap_or(0)
    }

    /// Why `acknowledged_by` cannot work at this primary, whatever its ACL and its replicas.
    pub(super) fn cannot_acknowledge(self) -> Option<&'static str> {
        let is_lacking = |it: &Failure| it.has(Fault::lacks_command);
        let facts = self.facts()?;
        match facts.field("role") {
            Some("master") => {
                let refusal = facts.primary.as_ref()?.wait_refusal.as_ref();
                refusal.is_some_and(is_lacking).then_some("the server does not offer WAIT")
            }
            Some(_) => None,
            None => {
                facts.info_refusal.as_ref().is_none_or(is_lacking).then_some("INFO names no role")
            }
        }
    }

    pub(super) fn has_futile_acknowledgement(self) -> bool {
        self.acknowledged_by() > 0 && self.cannot_acknowledge().is_some()
    }

    pub(super) fn protection(self) -> Protection {
        let watched = self.facts().and_then(|it| ListedReplicas::parse(&it.info));
        let can_watch = watched.is_some_and(|it| Some(it.live + it.silent) >= self.connected());
        match self.settings().acknowledged_by {
            Some(replicas @ 1..) => Protection::Acknowledgement(replicas),
            _ if self.skips_pause() => Protection::Waived,
            _ if self.has_sentinels() || self.is_cluster() => Protection::Supervisors,
            _ if self.evidence.is_quorum() => Protection::UnwatchedVoter,
            _ if !can_watch => Protection::HiddenReplicas,
            Some(0) => Protection::WatchTurnedOff,
            None => Protection::Watch,
        }
    }

    /// Whether locks stop unless the Sentinels or the replicas confirm the primary.
    pub(super) fn needs_confirmation(self) -> bool {
        self.has_sentinels() && self.protection() == Protection::Supervisors
    }

    /// Whether the libraries warn that this server evicts keys.
    pub(super) fn may_evict(self) -> bool {
        self.facts().is_some_and(|it| evicts_when_full(&it.info))
    }

    pub(super) fn skips_pause(self) -> bool {
        self.settings().grants_at_once()
    }

    /// Whether the URL tells clients that a replica may replace the primary.
    pub(super) fn fails_over(self) -> bool {
        self.has_sentinels() || self.is_cluster() || self.acknowledged_by() > 0
    }
}
