//! Mistakes in single flight.

use crate::mutant::{Mutant, script, source};
use crate::plan::FaultMix::{Calm, Failovers, Rough};

pub(super) const MUTANTS: &[Mutant] = &[
    script(
        "store ignores the invalidation",
        Calm,
        "protocol/kinds/flight/store.lua",
        "previous == '!' .. holder",
        "false",
    )
    .in_flights(),
    script(
        "invalidation keeps the stored result",
        Calm,
        "protocol/kinds/flight/invalidate.lua",
        "try('DEL', result)",
        "1",
    )
    .in_flights(),
    script(
        "oldest waiter of a flight computes",
        Calm,
        "protocol/kinds/flight/newest.lua",
        "one[3] < other[3]",
        "one[3] > other[3]",
    )
    .in_flights(),
    script(
        "replica is taken for a primary",
        Rough,
        "protocol/lua/role.lua",
        "'role:slave'",
        "'role:none'",
    )
    .in_flights(),
    source(
        "follower takes a result that was read before it began",
        Rough,
        "engine/waiting/flights.rs",
        "it.block_time.started < current_until",
        "true",
    )
    .in_flights(),
    source(
        "follower leaves a pause out of its wait twice",
        Failovers,
        "engine/acquire/flight.rs",
        "Some(Box::new(block_time.met))",
        "None",
    )
    .in_flights(),
];
