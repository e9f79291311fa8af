//! Mistakes in the confirmation of a primary, and in dating its promotion. The first seven make
//! the engine misjudge its evidence without a change of its source, so they need no build.

use crate::mutant::{InjectedBug, Mutant, script, source, world};
use crate::plan::FaultMix::Failovers;

const RULES: &str = "protocol/failover/confirmation.rs";
const DATING: &str = "protocol/failover/promotion.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    world("one replica confirms the primary", Failovers, InjectedBug::OneReplicaIsListed),
    world("isolated Sentinel confirms the primary", Failovers, InjectedBug::SentinelHasNoPeers),
    world("Sentinel confirms for its own down-after", Failovers, InjectedBug::DownAfterConfirms),
    world("restarted Sentinel confirms the primary", Failovers, InjectedBug::StartCountsAsReply),
    world("Sentinel confirms before a hello", Failovers, InjectedBug::PingCountsAsHello),
    world("Sentinel confirms after an old hello", Failovers, InjectedBug::CutIsForgotten),
    world("Sentinel confirms at its first reading", Failovers, InjectedBug::FirstHellosCount),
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
    source("replicas alone date a promotion", Failovers, DATING, "it.primary_for", "Duration::MAX"),
    source(
        "Sentinels alone date a promotion",
        Failovers,
        DATING,
        "replica_age.min(named_for)",
        "named_for",
    ),
    source(
        "oldest replica dates a promotion",
        Failovers,
        DATING,
        "ages.iter().min()",
        "ages.iter().max()",
    ),
    source(
        "old primary stops granting at the promotion",
        Failovers,
        DATING,
        "in_charge.saturating_sub(OLD_PRIMARY_GRANTS_FOR)",
        "in_charge",
    ),
    script(
        "dated pause begins before a recorded one",
        Failovers,
        "protocol/failover/decide.lua",
        "since = not_before(record, since)",
        "",
    ),
];
