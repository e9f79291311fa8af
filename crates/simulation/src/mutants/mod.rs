//! Deliberate bugs. Each must break a promise, or the simulation has a blind spot.
//!
//! A mutant changes a Lua script, the simulated environment, or an expression in the core. For the
//! last kind, `cargo xtask slow mutants` builds a copy of the core that contains all of them, and
//! enables one at a time.

mod confirmation;
pub(crate) mod copy;
mod engine;
mod families;
mod fills;
mod first_client;
mod flights;
pub(crate) mod matrix;
pub(crate) mod one_address;
mod overload;
mod pause;
mod recovery;
mod restarts;
mod scripts;
mod shares;
mod stand_ins;

use crate::mutant::{InjectedBug, Mutant, world};
use crate::plan::FaultMix::{External, Failovers, Late, Restarts, Rough};

const WORLD: &[Mutant] = &[
    world("no timer watches the deadline", Rough, InjectedBug::NoTimer),
    world("silence is success", Rough, InjectedBug::SilenceIsSuccess),
    world("silence is called not sent", Late, InjectedBug::SilenceIsNotSent),
    world("replica returns to the old primary", Failovers, InjectedBug::ReplicaReturns),
    world("check is credited to a later write", Failovers, InjectedBug::CheckIsReused),
    world("external renewal never fails", External, InjectedBug::ExternalRenewalNeverFails),
    world("external cleanup is skipped", External, InjectedBug::ExternalCleanupIsSkipped),
    world("bare lock is restored as in a block", Restarts, InjectedBug::BareLockRestoresAsBlock)
        .in_timed_locks(),
    world("heartbeat goes by token", Restarts, InjectedBug::HeartbeatGoesByToken).in_timed_locks(),
];

/// All mutants. The position in this sequence is a mutant's index.
pub fn mutants() -> impl Iterator<Item = &'static Mutant> {
    [
        scripts::MUTANTS,
        pause::MUTANTS,
        WORLD,
        engine::MUTANTS,
        shares::MUTANTS,
        confirmation::MUTANTS,
        flights::MUTANTS,
        fills::MUTANTS,
        restarts::MUTANTS,
        first_client::MUTANTS,
        recovery::MUTANTS,
        overload::MUTANTS,
        one_address::UNSAFE,
        one_address::STOPPING,
        stand_ins::MUTANTS,
        families::MUTANTS,
    ]
    .into_iter()
    .flatten()
}
