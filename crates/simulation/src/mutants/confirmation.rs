//! Mistakes in the confirmation of a primary. The first four make the engine misjudge its
//! evidence without a change of its source, so they need no build of their own.

use crate::mutant::{InjectedBug, Mutant, source, world};
use crate::plan::FaultMix::Failovers;

const RULES: &str = "protocol/failover/confirmation.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    world("one replica confirms the primary", Failovers, InjectedBug::OneReplicaIsListed),
    world("isolated Sentinel confirms the primary", Failovers, InjectedBug::SentinelHasNoPeers),
    world("Sentinel confirms for its own down-after", Failovers, InjectedBug::DownAfterConfirms),
    world("restarted Sentinel confirms the primary", Failovers, InjectedBug::StartCountsAsReply),
    source(
        "freshest replica confirms the primary",
        Failovers,
        RULES,
        "lags.iter().max()",
        "lags.iter().min()",
    ),
    source(
        "Sentinel must hear all others",
        Failovers,
        RULES,
        "ages.len().div_ceil(2)",
        "ages.len()",
    ),
];
