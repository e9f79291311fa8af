//! Mistakes made on purpose. Each has to break a promise, or the simulation is blind there.
//!
//! Three kinds: another text of a script, another behaviour of the world that the engine runs in,
//! and another expression in the source of the core. For the last kind `cargo xtask mutants` builds
//! a copy of the core that has all of them, and switches one on at a time.

pub(crate) mod copy;
mod engine;
pub(crate) mod matrix;
mod scripts;
mod settling;

use crate::mutant::{Mutant, Twist, world};
use crate::plan::Weather::{External, Failovers, Late, Rough};

/// In the world around the engine.
const WORLD: &[Mutant] = &[
    world("no timer watches the deadline", Rough, Twist::NoTimer),
    world("silence is success", Rough, Twist::SilenceIsSuccess),
    world("silence is called not sent (S3)", Late, Twist::SilenceIsNotSent),
    world("replica returns to the old primary", Failovers, Twist::ReplicaReturns),
    world("external renewal never fails", External, Twist::ExternalRenewalNeverFails),
    world("external cleanup is skipped", External, Twist::ExternalCleanupIsSkipped),
];

/// All of them. Their order is that of the table, and numbers them.
pub fn mutants() -> impl Iterator<Item = &'static Mutant> {
    [scripts::MUTANTS, settling::MUTANTS, WORLD, engine::MUTANTS].into_iter().flatten()
}
