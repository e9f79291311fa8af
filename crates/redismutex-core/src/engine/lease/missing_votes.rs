//! The servers of a quorum that lack a lock which a majority has.
//!
//! Such a server cannot tell a lock that it missed from one that was released by force. The holder
//! can: after a release no majority renews the lease.

use crate::Instant;
use crate::engine::sync::lock;
use crate::protocol::settling::Vote;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// For each such server, by its number, the earliest deadline that the lease had at a refusal.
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

    /// The server's part in the lock. Only a majority moves the deadline forward.
    pub(crate) fn of(&self, voter: usize, deadline: Instant) -> Vote {
        match lock(&self.0).get(&voter) {
            Some(before) if *before < deadline => Vote::Owed,
            _ => Vote::OneOfSeveral,
        }
    }
}
