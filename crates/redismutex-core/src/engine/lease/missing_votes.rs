//! Tracks the servers of a quorum that lack a lock which a majority has granted.
//!
//! Such a server cannot tell whether it missed the grant or the lock was released by force. The
//! holder can tell, because a majority would not renew a released lock.

use crate::Instant;
use crate::protocol::failover::Vote;
use crate::sync::{Mutex, lock};
use std::collections::BTreeMap;

/// Maps the index of each server that refused a renewal to the lease's deadline at that time.
#[derive(Default)]
pub(crate) struct MissingVotes(Mutex<BTreeMap<usize, Instant>>);

impl MissingVotes {
    /// Records a server's last reply to a renewal, with the present deadline of the lease.
    pub(crate) fn answered(&self, voter: usize, has_lock: bool, deadline: Instant) {
        let mut missing = lock(&self.0);
        if has_lock {
            missing.remove(&voter);
        } else {
            // Keep the minimum, because an extension may have moved the deadline earlier.
            let earliest = missing.entry(voter).or_insert(deadline);
            *earliest = deadline.min(*earliest);
        }
    }

    /// Returns `Vote::Owed` (the server must restore the lock) if the deadline has grown since the
    /// server refused, because a majority has then renewed the lease.
    pub(crate) fn of(&self, voter: usize, deadline: Instant) -> Vote {
        match lock(&self.0).get(&voter) {
            Some(before) if *before < deadline => Vote::Owed,
            _ => Vote::OneOfSeveral,
        }
    }
}
