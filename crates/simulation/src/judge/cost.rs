//! What the servers are asked.
//!
//! P5: no storm of requests. While somebody waits for a lock or holds one, each server is asked a
//! few times, and once more in each interval.

use super::Judge;
use crate::time::{Nanos, nanos};
use crate::world::World;
use std::time::Duration;

/// What a wait, or a lock that is held, may cost however short it is: about twice of what it has
/// cost at most, where many want one lock of a quorum.
const REQUESTS: u64 = 20;

#[derive(Default)]
pub(super) struct Cost {
    allowed: u64,
    /// The shortest lease, or pause between polls, that anybody has wanted for each key.
    intervals: Vec<Duration>,
}

impl Judge {
    /// Somebody wants such a lease, or polls as often.
    pub(crate) fn wants_interval(&mut self, world: &World, key: usize, interval: Duration) {
        let intervals = &mut self.cost.intervals;
        intervals.resize(world.keys.len(), Duration::MAX);
        intervals[key] = intervals[key].min(interval);
    }

    /// A wait for a lock has ended that began then, or a lock is given back that was taken then.
    pub(crate) fn allows_requests(&mut self, world: &World, key: usize, begun: Nanos) {
        let interval = nanos(self.cost.intervals[key]);
        let servers = world.plan.peers.max(1) as u64;
        self.cost.allowed += servers * (REQUESTS + (world.now - begun) / interval);
    }

    /// Whether the servers were asked more often than there was reason to.
    pub(super) fn count_requests(&mut self, world: &World) {
        let (asked, allowed) = (world.tally.requests, self.cost.allowed);
        self.tally.most_requests = asked * 100 / allowed.max(1);
        if asked > allowed {
            let text = format!("{asked} requests were sent, and {allowed} are allowed");
            self.accuse(world, "P5 (no storm of requests)", &text);
        }
    }
}
