//! Counts requests.
//!
//! P5: for each wait and each held lock, a server gets at most [`REQUESTS`] requests, plus one per
//! lease length or polling delay, whichever is shorter. A young server gets two more for each look.
//! Readings of the replicas count apart: a connection takes at most one a second, except in a
//! partition. No request has more than two.

use super::Judge;
use crate::time::{Nanos, SECOND, nanos};
use crate::world::World;
use std::time::Duration;

/// The requests allowed per wait or held lock, whatever its duration. This is about twice the
/// maximum seen on a contended quorum.
const REQUESTS: u64 = 20;

/// How often a call at a young server reads the era record, and asks whether its lock is held.
const LOOK_INTERVAL: Nanos = SECOND / 2;

/// How often a process may read the status of the primary to prove one failover.
const STATUS_READS: u64 = 40;

/// How many requests the run may send, given the work that it has done so far.
#[derive(Default)]
pub(super) struct RequestBudget {
    allowed: u64,
    /// For each key, the shortest lease or polling delay requested so far.
    intervals: Vec<Duration>,
}

impl Judge {
    pub(crate) fn record_interval(&mut self, world: &World, key: usize, interval: Duration) {
        let intervals = &mut self.cost.intervals;
        intervals.resize(world.keys.len(), Duration::MAX);
        intervals[key] =
            intervals[key].min(interval).min(world.plan.longest_lease().unwrap_or(interval));
    }

    /// Raises the request budget for a wait or a hold that started at `begun` and ends now.
    pub(crate) fn add_allowance(&mut self, world: &World, key: usize, begun: Nanos) {
        let interval = nanos(self.cost.intervals[key]);
        let servers = world.plan.peers.max(1) as u64;
        self.cost.allowed += servers * (REQUESTS + (world.now - begun) / interval);
    }

    /// Raises the request budget for a block that works on for `time` after its loss. Its stand-in
    /// retries as often as a renewal does.
    pub(crate) fn allow_reclaims(&mut self, world: &World, time: Duration, lease: Duration) {
        let backoff = (lease / 20).clamp(Duration::from_millis(5), Duration::from_millis(500));
        self.cost.allowed +=
            world.plan.peers.max(1) as u64 * (REQUESTS + nanos(time) / nanos(backoff));
    }

    /// Raises the request budget for a call that has spent `time` at a young server.
    pub(super) fn allow_looks(&mut self, world: &World, time: Nanos) {
        self.cost.allowed += world.plan.peers.max(1) as u64 * 2 * (time / LOOK_INTERVAL);
    }

    pub(super) fn check_request_count(&mut self, world: &World) {
        // With each INFO, a prover sends TIME and, in a cluster, CLUSTER SLOTS.
        // A primary with replicas that restarts with its data looks as if it had been promoted.
        let restarts = if world.plan.replicas > 0 { world.tally.restarts } else { 0 };
        let proofs = (world.tally.failovers + restarts) * world.processes.len() as u64;
        let of_provers = 3 * world.tally.status_reads.min(proofs * STATUS_READS);
        let (sent, allowed) = (world.tally.requests, self.cost.allowed + of_provers);
        self.tally.most_requests = sent * 100 / allowed.max(1);
        if sent > allowed {
            let text = format!("{sent} requests were sent, and {allowed} are allowed");
            self.report(world, "P5 (no storm of requests)", &text);
        }
        let of_seconds = 2 * world.processes.len() as u64 * (world.now / SECOND);
        let by_time = of_seconds + world.wires.len() as u64;
        let may_stop = world.tally.splits > 0 || world.plan.has_partitions();
        let (taken, allowed) = (world.tally.readings, 2 * sent);
        let allowed = if may_stop { allowed } else { allowed.min(by_time) };
        if taken > allowed {
            let text = format!("the replicas were read {taken} times, and {allowed} are allowed");
            self.report(world, "P5 (no storm of requests)", &text);
        }
    }
}
