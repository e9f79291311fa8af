//! Checks a process whose callers cancel at a deadline, during and after an overload.
//!
//! P3: held leases survive while the capacity suffices. P5: a call without a grant costs each
//! server at most [`REQUESTS_PER_CALL`] requests on average, or [`REQUESTS_IN_DOUBT`] if its
//! acquire was on a connection that has closed. P17: locks return after the backlog.

use super::{Guard, Judge, seconds};
use crate::time::Nanos;
use crate::world::World;
use crate::world::message::Call;
use redismutex_core::protocol::{Effect, LockKeys};
use std::collections::BTreeMap;

/// An acquire, its release, and one repeat.
const REQUESTS_PER_CALL: usize = 3;
/// P12 covers an acquire that runs up to a lease late, and nothing tells whether one on a closed
/// connection has run. So its release is repeated five times, at doubling intervals from 250 ms.
/// The eighth request follows a NOSCRIPT.
const REQUESTS_IN_DOUBT: usize = 8;

/// The calls of the crowds, by the key of their lock.
#[derive(Default)]
pub(super) struct CrowdCalls(BTreeMap<Vec<u8>, CrowdCall>);

struct CrowdCall {
    begun: Nanos,
    slot: u16,
    requests: usize,
    /// The connections on which its acquire was written.
    wires: Vec<usize>,
    is_granted: bool,
}

impl Judge {
    /// Records a call for a free lock in the slot of the key with the index `beside`.
    pub(crate) fn on_crowd_call(&mut self, world: &World, beside: usize, keys: &LockKeys) {
        self.add_allowance(world, beside, world.now);
        let call = CrowdCall {
            begun: world.now,
            slot: keys.slot(),
            requests: 0,
            wires: Vec::new(),
            is_granted: false,
        };
        self.crowd.0.insert(keys.lock.as_bytes().to_vec(), call);
    }

    pub(crate) fn on_crowd_grant(&mut self, keys: &LockKeys) {
        if let Some(call) = self.crowd.0.get_mut(keys.lock.as_bytes()) {
            call.is_granted = true;
        }
    }

    pub(crate) fn count_crowd_request(&mut self, wire: usize, call: &Call) {
        if let Call::Script { request, .. } = call
            && let Some(call) = self.crowd.0.get_mut(request.keys.lock.as_bytes())
        {
            call.requests += 1;
            if request.effect() == Effect::Takes {
                call.wires.push(wire);
            }
        }
    }

    /// Checks a guard whose server had the capacity for three renewals in each lease.
    pub(crate) fn check_survival(&mut self, world: &World, process: usize, guard: &Guard) {
        let now = world.clock(process);
        if !guard.is_valid(now) {
            let text = format!("{} was lost: {:?}", guard.token(), guard.loss(now));
            self.report(world, "P3 (a renewed lease lasts)", &text);
        }
    }

    /// Checks that each call got its lock if it began after the time that `due` gives for its slot.
    pub(crate) fn check_crowd_grants(&mut self, world: &World, due: impl Fn(u16) -> Nanos) {
        let is_due = |call: &&CrowdCall| call.begun >= due(call.slot);
        let calls: Vec<_> = self.crowd.0.values().filter(is_due).collect();
        assert!(!calls.is_empty(), "the crowd has left before the locks had to return");
        let refused = calls.into_iter().filter(|call| !call.is_granted);
        if let Some(last) = refused.max_by_key(|call| call.begun) {
            let late = seconds(last.begun - due(last.slot));
            let text = format!("a call got no free lock, {late} after locks had to return");
            self.report(world, "P17 (locks return after a backlog)", &text);
        }
    }

    /// Checks the cost of the calls without a grant, each of which goes to `voters` servers.
    pub(crate) fn check_crowd_requests(&mut self, world: &World, voters: usize) {
        let failed = self.crowd.0.values().filter(|call| !call.is_granted);
        let is_in_doubt = |call: &&CrowdCall| call.wires.iter().any(|wire| !world.is_open(*wire));
        let (in_doubt, others): (Vec<_>, Vec<_>) = failed.partition(is_in_doubt);
        let cost = |calls: Vec<&CrowdCall>| {
            (calls.len(), calls.iter().map(|it| it.requests).sum::<usize>())
        };
        let costs = [(cost(others), REQUESTS_PER_CALL), (cost(in_doubt), REQUESTS_IN_DOUBT)];
        for ((count, sent), most) in costs {
            if sent > count * voters * most {
                let text = format!("{count} calls without a grant have sent {sent} requests");
                self.report(world, "P5 (no storm of requests)", &text);
            }
        }
    }
}
