//! Tracks the servers of a quorum that lack a lock which a majority has granted.
//!
//! Such a server cannot distinguish a missed grant from a forced release. The holder can, because
//! no majority renews a released lock.

use crate::Instant;
use crate::engine::sync::lock;
use crate::protocol::settling::Vote;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The earliest deadline that the lease had at a refusal, by server index.
#[derive(Default)]
pub(crate) struct MissingVotes(Mutex<BTreeMap<usize, Instant>>);

impl MissingVotes {
    /// Records a server's last reply to a renewal, with the present deadline of the lease.
    pub(crate) fn answered(&self, voter: usize, has_lock: bool, deadline: Instant) {
        let mut missing = lock(&self.0);
        if has_lock {
            missing.remove(&voter);
        } else {
            // An extension may have shortened the lease.
            let earliest = missing.entry(voter).or_insert(deadline);
            *earliest = deadline.min(*earliest);
        }
    }

    /// Whether the server must restore the lock: a later deadline shows that a majority has renewed
    /// it.
    pub(crate) fn of(&self, voter: usize, deadline: Instant) -> Vote {
        match lock(&self.0).get(&voter) {
            Some(before) if *before < deadline => Vote::Owed,
            _ => Vote::OneOfSeveral,
        }
    }
}
