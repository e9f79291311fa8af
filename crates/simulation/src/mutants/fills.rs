//! Mistakes in filling the missing votes of a quorum.

use crate::mutant::{Mutant, script, source};
use crate::plan::FaultMix::Quorum;

pub(super) const MUTANTS: &[Mutant] = &[
    script(
        "fill yields to the fence of a failed try",
        Quorum,
        "protocol/failover/restore.lua",
        "not (is_owed or granted == token)",
        "granted ~= token",
    ),
    source(
        "fill that is overtaken keeps its vote",
        Quorum,
        "engine/holding/fill.rs",
        "(lock_stays && lease.ends_at() != self.lease_end)",
        "true",
    ),
];
