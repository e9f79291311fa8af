//! Mistakes in the rules by which the first client of a restarted server notices that restart.

use crate::mutant::{Mutant, source};
use crate::plan::FaultMix::{Failovers, Quorum, Restarts, Slots};

const YOUNG: &str = "engine/failover_state/young.rs";
const STATE: &str = "engine/failover_state/server_state.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    source(
        "arrival: client does not wait at a young server",
        Restarts,
        YOUNG,
        "self.left(now).map(YoungStep::Withhold)",
        "None",
    ),
    source(
        "arrival: voter grants while it is young",
        Quorum,
        "engine/failover_state/protection.rs",
        "always_pauses.then_some(YoungRule::ClientWaits)",
        "None",
    ),
    source(
        "denial: client does not wait without a pause",
        Restarts,
        YOUNG,
        "has_fallen_back || youth.lacks_history",
        "false",
    ),
    source(
        "client looks only once at a young server",
        Restarts,
        YOUNG,
        "looked + LOOK_INTERVAL <= now",
        "false",
    ),
    source(
        "client does not look when the server is old",
        Restarts,
        YOUNG,
        "looked < self.until",
        "false",
    ),
    source(
        "arrival: pristine record ends the wait",
        Quorum,
        YOUNG,
        "state != EraState::Pristine",
        "true",
    ),
    source(
        "arrival: young primary is told of no restart",
        Failovers,
        "engine/failover_state/eras.rs",
        "last_history.is_none() && self.presumes_restart(now)",
        "false",
    ),
    source(
        "arrival: failback goes unnoticed",
        Restarts,
        STATE,
        "run.promotion.is_some() && is_new_history",
        "false",
    ),
    source(
        "late reply hides a failback",
        Restarts,
        STATE,
        "run.read < self.failback_seen",
        "false",
    ),
    source(
        "arrival: only a single server's holder returns",
        Failovers,
        "engine/holding/restart_check.rs",
        "route.longest_lease().is_none()",
        "servers.inbox().restart.get().is_none()",
    ),
    source(
        "arrival: quorum's holder does not return",
        Quorum,
        "engine/acquire/round.rs",
        "servers.inbox().restart.get().is_none()",
        "false",
    ),
    source(
        "arrival: outage counts for one node only",
        Slots,
        "engine/failover_state/eras.rs",
        "self.shared.outages.since(expected_since)",
        "None",
    ),
    source(
        "arrival: node at a new address counts as a new shard",
        Slots,
        "engine/transport/route/cluster.rs",
        "owner.eras()?.down_since()",
        "owner.eras().and(None::<Instant>)",
    ),
    source(
        "arrival: any outage counts as a first start",
        Restarts,
        STATE,
        "since.until(now) < BRIEF_OUTAGE",
        "true",
    ),
    source(
        "first start counts as a restart",
        Restarts,
        "engine/failover_state/eras.rs",
        "self.server.has_brief_outage(now)",
        "false",
    ),
];
