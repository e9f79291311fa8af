//! The one answer to the question whether a free lock would be granted now.

use super::facts::{Facts, PrimaryFacts};
use super::{Node, Role, Survey};
use crate::exit::Failure;
use crate::report::pause::{JUST_STARTED, Pause};
use crate::server::slots::SLOTS;
use redismutex::unstable::pause::PauseStatus;
use redismutex_core::AfterFailover;
use redismutex_core::protocol::Fault;
use redismutex_core::text::joined;
use std::fmt;

#[derive(Clone, Debug)]
pub(crate) enum Readiness {
    Yes,
    /// In a cluster, the obstacle may concern only the locks of some slots.
    No(Obstacle),
    /// This user may not ask, which says nothing about other clients.
    Unknown,
}

/// Why no lock is granted.
#[derive(Clone, Debug)]
pub(crate) struct Obstacle {
    /// The cause at each server that does not grant, by address.
    pub(crate) causes: Vec<(String, Cause)>,
    /// The wait after which locks are granted, if only pauses stand in the way.
    pub(crate) pause: Option<Pause>,
}

#[derive(Clone, Debug)]
pub(crate) enum Cause {
    /// The server is down or refuses writes, or nobody confirms that it is still the primary.
    Refusal(String),
    /// INFO shows more memory in use than `maxmemory`.
    Full,
    UnservedSlots {
        served: usize,
    },
    TooFewReplicas {
        current: u32,
        needed: u32,
    },
    /// Another voter leads to the same server, which clients reject.
    SameServer {
        other: String,
    },
    Pause(Pause),
    /// A pause that begins with the next acquire.
    PendingPause(Pause),
}

impl Cause {
    fn pause(&self) -> Option<Pause> {
        match self {
            Self::Pause(pause) | Self::PendingPause(pause) => Some(*pause),
            _ => None,
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refusal(why) => f.write_str(why),
            Self::Full => f.write_str("the server has reached its maxmemory"),
            Self::UnservedSlots { served } => {
                write!(f, "the cluster serves {served} of {SLOTS} slots")
            }
            Self::TooFewReplicas { current, needed } => write!(
                f,
                "too few replicas for acknowledged_by: {current} of the {needed} required confirm writes"
            ),
            Self::SameServer { other } => write!(f, "it is the same server as {other}"),
            Self::Pause(Pause { is_young: true, .. }) => f.write_str(JUST_STARTED),
            Self::Pause(_) => f.write_str("the server is in a failover pause"),
            Self::PendingPause(_) => f.write_str("the next acquire meets a failover pause"),
        }
    }
}

impl Obstacle {
    /// The message of a tool. `None` if only pauses stand in the way, which it shows in its own
    /// way.
    pub(crate) fn unless_paused(&self) -> Option<String> {
        self.pause.is_none().then(|| self.sentence())
    }

    /// How many of the causes do not end by themselves, as a pause does.
    pub(crate) fn lasting_causes(&self) -> usize {
        self.causes.iter().filter(|(_, cause)| cause.pause().is_none()).count()
    }

    pub(crate) fn sentence(&self) -> String {
        match self.pause.is_some_and(|it| it.has_open_keys()) {
            true => format!("some locks cannot be granted: {self}"),
            false => format!("no lock can be granted: {self}"),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let causes: Vec<_> =
            self.causes.iter().map(|(at, why)| at_server(at, &why.to_string())).collect();
        f.write_str(&joined(causes.iter().map(String::as_str)))
    }
}

/// Puts `address` before `message`, unless that names it already, as an error of a connection does.
pub(crate) fn at_server(address: &str, message: &str) -> String {
    let prefix = format!("{address}: ");
    if message.contains(&prefix) { message.to_owned() } else { prefix + message }
}

/// The answer without the pauses that no client has begun. They last for as long as none comes,
/// so they count only while the server is young.
pub(crate) fn without_pending_pauses(mut survey: Survey) -> Readiness {
    let primaries =
        survey.nodes.iter_mut().filter_map(|it| it.facts.as_mut().ok()?.primary.as_mut());
    for primary in primaries {
        if let Ok(status) = &mut primary.pause
            && let Some(Cause::PendingPause(_)) = pause(status)
        {
            status.left = status.left.min(primary.young_for.unwrap_or_default());
        }
    }
    readiness(&survey)
}

pub(crate) fn readiness(survey: &Survey) -> Readiness {
    if let Some(cause) = duplicate(survey) {
        return Readiness::No(Obstacle { causes: vec![cause], pause: None });
    }
    let voters: Vec<_> = (0..survey.urls.len()).map(|voter| of_voter(survey, voter)).collect();
    let majority = voters.len() / 2 + 1;
    let granting = voters.iter().filter(|it| matches!(it, Readiness::Yes)).count();
    let obstacles = voters.iter().filter_map(|it| match it {
        Readiness::No(obstacle) => Some(obstacle),
        _ => None,
    });
    let hopeful = voters.len() - obstacles.clone().count();
    if hopeful >= majority {
        return if granting >= majority { Readiness::Yes } else { Readiness::Unknown };
    }
    // The pause that counts is that of the last voter of the first majority.
    let mut pauses: Vec<_> = obstacles.clone().filter_map(|it| it.pause).collect();
    pauses.sort_by_key(|pause| pause.left);
    let pause = pauses.get(majority - hopeful - 1).copied();
    Readiness::No(Obstacle { causes: obstacles.flat_map(|it| it.causes.clone()).collect(), pause })
}

/// The readiness of one voter alone, which needs each of its shards.
pub(crate) fn of_voter(survey: &Survey, voter: usize) -> Readiness {
    let primaries = survey.with_role(Role::Primary).filter(|node| node.voter == voter);
    let causes: Vec<_> =
        primaries.clone().filter_map(|node| Some((node.address.clone(), cause(node)?))).collect();
    if causes.is_empty() {
        let has_replicas = |node: &Node, it: &PrimaryFacts| {
            node.settings.acknowledged_by.unwrap_or(0) == 0 || it.current_replicas.is_some()
        };
        let grants = |node: &Node| {
            node.as_primary().is_some_and(|it| it.write.is_ok() && has_replicas(node, it))
        };
        return if primaries.clone().all(grants) { Readiness::Yes } else { Readiness::Unknown };
    }
    let pauses: Option<Vec<_>> = causes.iter().map(|(_, cause)| cause.pause()).collect();
    let pause = pauses.and_then(Pause::worst);
    Readiness::No(Obstacle { causes, pause })
}

fn duplicate(survey: &Survey) -> Option<(String, Cause)> {
    let primaries = survey.with_role(Role::Primary);
    primaries.clone().find_map(|node| {
        let id = node.id()?;
        let first = primaries.clone().find(|it| it.voter < node.voter && it.id() == Some(id))?;
        Some((node.address.clone(), Cause::SameServer { other: first.address.clone() }))
    })
}

/// The cause that keeps one primary from granting. A pause comes last, because it ends by itself.
fn cause(node: &Node) -> Option<Cause> {
    let facts = match &node.facts {
        Ok(facts) => facts,
        Err(failure) => return refusal(failure),
    };
    let primary = facts.primary.as_ref()?;
    if let Some(coverage) = facts.coverage().filter(|it| !it.is_full()) {
        return Some(Cause::UnservedSlots { served: coverage.served });
    }
    if let Some(stop) = &primary.stop {
        return Some(Cause::Refusal(stop.message.clone()));
    }
    if let Err(failure) = &primary.write
        && let Some(cause) =
            refusal_of_command(failure).or_else(|| is_full(facts).then_some(Cause::Full))
    {
        return Some(cause);
    }
    let needed = node.settings.acknowledged_by.unwrap_or(0);
    if let Some(failure) = &primary.wait_refusal
        && needed > 0
    {
        return Some(Cause::Refusal(format!("acknowledged_by needs WAIT: {}", failure.message)));
    }
    if let Some(current) = primary.current_replicas.filter(|current| *current < needed) {
        return Some(Cause::TooFewReplicas { current, needed });
    }
    if let Some(failure) = &primary.unconfirmed {
        return refusal(failure);
    }
    let skips_pause = node.settings.after_failover == Some(AfterFailover::GrantAtOnce);
    match &primary.pause {
        Ok(_) if skips_pause => None,
        Ok(status) => pause(status),
        Err(failure) if skips_pause => refusal_of_command(failure),
        Err(failure) => refusal_of_command(failure).or(primary.recorded_pause.map(Cause::Pause)),
    }
}

/// The cause that `failure` shows for all clients. A denial shows none, because it is for one user.
fn refusal(failure: &Failure) -> Option<Cause> {
    // ERR is also what a proxy says to a command that it does not know.
    let is_generic = failure.has(|it| it.has_generic_code() && !it.is_client_limit());
    // A limit such as that on open files is this process's own.
    let is_local = failure.has(Fault::is_host_limit);
    (failure.is_outage && !is_generic && !is_local).then(|| Cause::Refusal(failure.message.clone()))
}

/// A proxy may close the connection at a command that no lock needs.
fn refusal_of_command(failure: &Failure) -> Option<Cause> {
    let is_unanswered = |fault: &Fault| fault.may_have_run() && fault.code.is_empty();
    if failure.has(is_unanswered) { None } else { refusal(failure) }
}

fn is_full(facts: &Facts) -> bool {
    let limit = facts.number("maxmemory").filter(|limit| *limit > 0);
    let uncounted = facts.number("mem_not_counted_for_evict").unwrap_or(0);
    facts.field("maxmemory_policy") == Some("noeviction")
        && limit.is_some_and(|limit| {
            facts.number("used_memory") > Some(limit.saturating_add(uncounted))
        })
}

fn pause(status: &PauseStatus) -> Option<Cause> {
    let pause = Pause::of_status(status);
    // A young server's wait ends by itself, whether or not a client comes.
    let is_pending = !status.is_young && (status.is_pending || status.waits_for_replicas);
    status.pauses().then_some(if is_pending {
        Cause::PendingPause(pause)
    } else {
        Cause::Pause(pause)
    })
}
