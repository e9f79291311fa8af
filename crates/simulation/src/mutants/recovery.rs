//! Mistakes that never give two holders, but keep an old client from locking.
//!
//! The prefix of their names makes their runs end with the recovery.

use crate::mutant::{Mutant, source};
use crate::plan::FaultMix::{Failovers, Slots};

pub(super) const MUTANTS: &[Mutant] = &[
    source(
        "recovery: no lock after a reconnect",
        Failovers,
        "engine/transport/node/connecting.rs",
        "self.dialled(&mut state, lane, outcome)",
        "{
            let is_stuck = lane == Lane::Callers && state.lane(lane).attempts > 0;
            let outcome = if is_stuck { Err(Fault::of_server(\"BUSY stuck\")) } else { outcome };
            self.dialled(&mut state, lane, outcome)
        }",
    ),
    source(
        "recovery: dead owner keeps its slots",
        Slots,
        "engine/holding/watchdog.rs",
        "servers.voters().iter().filter_map(OwnerSearch::of).collect()",
        "Vec::new()",
    ),
    source(
        "recovery: hosts of the URL are not asked again",
        Slots,
        "engine/transport/route/owner_search.rs",
        "self.seed_lookup.is_none() || is_lookup_late",
        "false",
    ),
];
