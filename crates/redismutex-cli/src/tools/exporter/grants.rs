//! Finds out whether a free lock would be granted, without writing anything.

use crate::args::ServerArgs;
use crate::exit::Failure;
use crate::exit::fault_of;
use crate::report::pause::{JUST_STARTED, Pause};
use crate::server::slots::{SLOTS, SlotCoverage};
use crate::server::{acknowledged_by, shard, voters};
use crate::tools::locks::current_pause;
use redismutex::Error;
use redismutex::blocking::{Builder, RedisMutex, Server};
use redismutex::unstable::pause::Primary;
use redismutex_core::protocol::{Fault, era_of};
use redismutex_core::text::joined;

/// A script that does nothing. Its first line declares that it may write.
const EMPTY_WRITE: &str = "#!lua\nreturn";

/// Why a voter is not known to grant locks.
enum Obstacle {
    Refusal(String),
    /// The exporter may not ask, which says nothing about other clients.
    Unknown,
}

impl From<Error> for Obstacle {
    fn from(error: Error) -> Self {
        match error {
            // ERR is also what a proxy says to a command that it does not know.
            Error::Unavailable { cause, .. } if !cause.fault().has_generic_code() => {
                Self::Refusal(cause.to_string())
            }
            _ => Self::Unknown,
        }
    }
}

/// A client for each voter. Only a quorum has several.
pub(super) struct GrantProbe {
    voters: Vec<RedisMutex>,
    acknowledged_by: u32,
}

impl GrantProbe {
    /// Outside a quorum this shares the connections of `scanner`. Only the probe notices a replaced
    /// server that still serves reads, and the scan has to leave that too.
    pub(super) fn new(args: &ServerArgs, scanner: &RedisMutex) -> Result<Self, Failure> {
        let voters = match voters(args)? {
            one if one.len() == 1 => vec![scanner.clone()],
            several => several.into_iter().map(Builder::build).collect::<Result<_, _>>()?,
        };
        Ok(Self { voters, acknowledged_by: acknowledged_by(args)? })
    }

    /// Whether a majority of the voters grants locks, or why not. `None` if that is unknown.
    pub(super) fn check(&self) -> Option<Result<(), String>> {
        let mut granting = 0;
        let mut refusals = Vec::new();
        for voter in &self.voters {
            match self.check_voter(voter) {
                Ok(()) => granting += 1,
                Err(Obstacle::Refusal(why)) => refusals.push(format!("{}: {why}", voter.address())),
                Err(Obstacle::Unknown) => {}
            }
        }
        let majority = self.voters.len() / 2 + 1;
        if self.voters.len() - refusals.len() < majority {
            return Some(Err(joined(refusals.iter().map(String::as_str))));
        }
        (granting >= majority).then_some(Ok(()))
    }

    fn check_voter(&self, voter: &RedisMutex) -> Result<(), Obstacle> {
        for server in voter.servers()? {
            accepts_writes(&server)?;
            if shard::may_be_node(&server) {
                serves_all_slots(&server)?;
            }
            if self.acknowledged_by > 0 && online_replicas(&server)? < self.acknowledged_by {
                return Err(Obstacle::Refusal("too few replicas for acknowledged_by".into()));
            }
        }
        for primary in Primary::all(voter, None)? {
            let pause = match primary.with_home_slots().status().map_err(Obstacle::from) {
                // This one ends by itself when the server is old enough.
                Ok(it) if it.is_young => Some(Pause { left: it.left, is_young: true }),
                // A pause that has not begun would be reported for as long as no client comes.
                Ok(it) if it.left.is_zero() || it.is_pending || it.waits_for_replicas => None,
                Ok(it) => Some(Pause::ordinary(it.left)),
                // A user without INFO can still see the pause that another client has recorded.
                Err(Obstacle::Unknown) => current_pause(voter),
                Err(refusal) => return Err(refusal),
            };
            if let Some(Pause { is_young, .. }) = pause {
                let why = if is_young { JUST_STARTED } else { "the server is in a failover pause" };
                return Err(Obstacle::Refusal(why.into()));
            }
        }
        Ok(())
    }
}

/// Sends a command that does nothing, but that the server refuses whenever it would refuse a write.
fn accepts_writes(server: &Server) -> Result<(), Error> {
    match server.command(&["EVAL", EMPTY_WRITE, "0"]) {
        // Redis 6 knows no such first line. It counts all of XGROUP as a write instead.
        Err(error) if fault_of(&error).is_some_and(Fault::is_compile_error) => {
            server.command(&["XGROUP", "HELP"])
        }
        reply => reply,
    }
    .map(drop)
}

/// Finds the outages of a cluster, which a command without a key does not meet.
fn serves_all_slots(node: &Server) -> Result<(), Obstacle> {
    let coverage = SlotCoverage::at(node);
    if let Some(SlotCoverage { served, .. }) = coverage.as_ref().filter(|it| !it.is_full()) {
        return Err(Obstacle::Refusal(format!("the cluster serves {served} of {SLOTS} slots")));
    }
    // A node that is cut off knows an owner of each slot, and refuses writes all the same. It does
    // so before it would redirect.
    let key = era_of(coverage.and_then(|it| it.own).unwrap_or(0));
    match node.command(&[&b"EVAL"[..], EMPTY_WRITE.as_bytes(), b"1", &key]) {
        Err(error) if fault_of(&error).is_some_and(Fault::is_unready) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Leaves out the replicas that are still loading their copy, because they confirm no write.
fn online_replicas(server: &Server) -> Result<u32, Error> {
    let info = server.command(&["INFO", "replication"])?;
    let count =
        String::from_utf8_lossy(info.bytes().unwrap_or_default()).matches("=online").count();
    Ok(count.try_into().unwrap_or(u32::MAX))
}
