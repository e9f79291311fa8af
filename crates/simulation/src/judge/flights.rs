//! Checks the results of single flights.
//!
//! A result was computed for its key, and no invalidation that returned before the call began was
//! called after that computation began. A result is the `World::unique` number of its computation's
//! start, so that numbers give the order of computations and invalidations.
//!
//! In one run of four, the engine's workers mostly call `get_or_compute` and `invalidate`, on the
//! keys of the other locks. Computations take up to 1.2 leases; some fail, and some calls are
//! cancelled. A quorum takes no part, and `on_unavailable` is not simulated.
//!
//! The judge checks that a result was computed for its key. Where the server keeps its data, a call
//! that begins after an `invalidate` has returned gets no result whose computation began before
//! that `invalidate` was called. A fixed scene adds a client that stays connected to a demoted
//! primary.
//!
//! The bounds of the judge hold for flights too, with these differences:
//!
//! - **P5**: a flight that has waited behind another caller of its process queues with its whole
//!   block time, so *vanishing* does not check how late it gets a lock.
//! - **P10**: a polling flight may take one more `delay`, because a stored result reserves no lock.
//! - **P11**: of consecutive flights at the head of the queue, the newest caller gets the lock.
//!   The scripts of shares serve the oldest.
//! - **P13**: the record of an overtaken computation expires after a day.

use super::Judge;
use crate::time::{Nanos, ms};
use crate::world::World;
use std::collections::HashMap;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Flights {
    /// The key of each computation.
    computations: HashMap<u64, usize>,
    /// For each key, when the latest of the invalidations that have returned was called.
    invalidated: HashMap<usize, u64>,
}

/// A call of `get_or_compute`, and the invalidation that it must respect.
pub(crate) struct FlightCall {
    key: usize,
    invalidated: u64,
}

impl Judge {
    pub(crate) fn on_flight_start(&self, key: usize) -> FlightCall {
        FlightCall { key, invalidated: self.flights.invalidated.get(&key).copied().unwrap_or(0) }
    }

    /// Records that the acquisition `passed` has ended with the call whose own token is `token`.
    pub(crate) fn on_passed(&mut self, token: &str, passed: &Arc<str>) {
        self.tally.passed += 1;
        self.ended.insert(passed.clone(), self.ended[token]);
    }

    /// Returns the result of the computation.
    pub(crate) fn on_computation_start(&mut self, world: &World, key: usize) -> u64 {
        let number = world.unique();
        self.tally.computations += 1;
        self.flights.computations.insert(number, key);
        number
    }

    pub(crate) fn on_store_start(&mut self, key: usize, number: u64) {
        self.tally.overtaken += u64::from(number < self.on_flight_start(key).invalidated);
    }

    pub(crate) fn on_invalidated(&mut self, key: usize, called: u64) {
        self.tally.invalidations += 1;
        let latest = self.flights.invalidated.entry(key).or_default();
        *latest = called.max(*latest);
    }

    /// Raises the request budget for a `ResultWrite`, which retries every 100 ms.
    pub(crate) fn on_write_end(&mut self, world: &World, key: usize, begun: Nanos) {
        self.record_interval(world, key, ms(100));
        self.add_allowance(world, key, begun);
    }

    /// Checks a result that the call did not compute itself.
    pub(crate) fn on_result(
        &mut self,
        world: &World,
        call: &FlightCall,
        token: &str,
        result: &[u8],
    ) {
        self.tally.results += 1;
        let (FlightCall { key, invalidated }, result) = (call, String::from_utf8_lossy(result));
        let text = format!("{token} got the result {result} of key{key}");
        world.note(|_| text.clone());
        match result.parse().ok().filter(|it| self.flights.computations.get(it) == Some(key)) {
            None => self.report(world, "flight (a result belongs to its key)", &text),
            Some(number) if number < *invalidated && self.keeps_data => {
                let text = format!("{text}, which was invalidated at {invalidated}");
                self.report(world, "flight (an invalidation holds)", &text);
            }
            Some(_) => {}
        }
    }
}
