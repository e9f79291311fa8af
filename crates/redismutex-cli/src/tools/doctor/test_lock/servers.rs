//! Tries a test lock at each shard of a cluster and at each voter of a quorum.

use super::steps::Tester;
use crate::args::ServerArgs;
use crate::exit::Failure;
use crate::report::pause::Pause;
use crate::server::{build_with_login, shard, voter_builders};
use crate::text::span;
use crate::tools::doctor::finding::{Blocker, Finding, Kind, Row};
use crate::tools::doctor::host::{Evidence, Host};
use crate::tools::doctor::probes::candidate_keys;
use crate::tools::survey::Role;
use redismutex::blocking::RedisMutex;
use redismutex::unstable::pause::ignore_pauses;
use redismutex_core::protocol::{Fault, LockKeys};

const QUORUM: &str = "quorum";

/// Tries a lock at each primary of the tester's URL. That must not be a quorum, whose other votes
/// would hide a refusal. A shard that was silent in the survey is not asked again.
pub(super) fn try_each(tester: &Tester<'_>) -> Result<(), String> {
    let mut shards = tester.host.peers(Role::Primary);
    let is_cluster = tester.host.is_cluster();
    let mut unclaimed =
        if is_cluster { candidate_keys(tester.host.evidence.user) } else { Vec::new() };
    for (host, probe) in shards.clone().filter_map(|host| Some((host, host.probe()?))) {
        let Some(key) = probe.keys.first() else { continue };
        let tried = tester.try_key(key);
        // A key that is not deleted here expires.
        let _ = probe.server.command(&[b"DEL".as_slice(), LockKeys::of(key)?.grant()]);
        tried.map_err(|why| if is_cluster { format!("{}: {why}", host.name()) } else { why })?;
        unclaimed.retain(|key| !probe.keys.contains(key));
    }
    // A shard that is down claims no key.
    let Some(key) = unclaimed.first() else { return Ok(()) };
    match shards.find_map(|host| Some((host, host.failure()?))) {
        Some((host, failure)) => Err(format!("{}: {}", host.name(), failure.message)),
        None => tester.try_key(key),
    }
}

/// The rows of the voters that cannot count toward a majority, and of how many can.
pub(crate) fn at_voters(args: &ServerArgs, evidence: Evidence<'_>) -> Result<Vec<Row>, Failure> {
    let mut rows = Vec::new();
    let mut voting = 0;
    for (at, builder) in voter_builders(args)?.into_iter().enumerate() {
        let shards = evidence.primaries().filter(|it| it.node().voter == at);
        let Some(first) = shards.min_by_key(|it| it.facts().is_none()) else { continue };
        let row = |text| Row {
            servers: vec![first.place()],
            subject: Some(first.url().address.clone()),
            ..Row::general(QUORUM, Finding::new(Kind::Slows, text))
        };
        let reasons = match first.failure() {
            Some(failure) if failure.is_outage && !failure.has(Fault::is_from_replica) => {
                vec![format!("it does not answer: {}", failure.message)]
            }
            Some(failure) => vec![failure.message.clone()],
            None => refusals(build_with_login(builder, args)?, args, first),
        };
        voting += usize::from(reasons.is_empty());
        rows.extend(reasons.iter().map(|why| row(format!("accepts no new locks: {why}"))));
        rows.extend(unrecorded(first).map(row));
    }
    let count = evidence.survey.urls.len();
    let needed = count / 2 + 1;
    if voting < count {
        let text = format!("{voting} of {count} nodes accept new locks, and a lock needs {needed}");
        // The quorum's own test lock may have passed, if its key is not at a cluster's dead shard.
        let kind = if voting < needed { Kind::Blocks(Blocker::NoMajority) } else { Kind::Slows };
        rows.push(Row::general(QUORUM, Finding::new(kind, text)));
    }
    Ok(rows)
}

/// Why the `voter` of the primary `first` accepts no new locks.
fn refusals(voter: RedisMutex, args: &ServerArgs, first: Host<'_>) -> Vec<String> {
    if let Some(fault) = shard::fault(&voter) {
        return vec![fault];
    }
    let pause = pause(&voter, first);
    // From here on, an inspection shows no pause.
    ignore_pauses(&voter);
    let refusal = try_each(&Tester::new(voter, args, first)).err();
    refusal.map(|why| format!("it fails the test lock: {why}")).into_iter().chain(pause).collect()
}

/// Describes the pause that a voter makes or is about to make.
fn pause(voter: &RedisMutex, first: Host<'_>) -> Option<String> {
    let shards: Vec<_> = first.peers(Role::Primary).collect();
    match first.pause() {
        // An inspection would wait for a silent shard once more.
        _ if shards.iter().any(|it| it.facts().is_none()) => None,
        Some(status) if status.is_pending && shards.len() == 1 => Some(format!(
            "the next acquire meets a pause of up to {}, as after a restart",
            span(status.left)
        )),
        _ => Pause::current(voter).map(|pause| pause.sentence()),
    }
}

/// Only the clients that knew a server can tell an empty restart from a new server.
fn unrecorded(voter: Host<'_>) -> Option<String> {
    let status = voter.pause()?;
    let is_single = voter.peers(Role::Primary).count() == 1;
    if !is_single || voter.skips_pause() || status.length.is_some() || status.pauses() {
        return None;
    }
    let length = voter.evidence.primaries().filter_map(|it| it.pause()?.length).max()?;
    Some(format!(
        "lacks redismutex's own keys, unlike another node: if it has restarted without its data, \
         it will accept no new locks for up to {} once an earlier client returns",
        span(length)
    ))
}
