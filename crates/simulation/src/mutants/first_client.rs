//! Mistakes in the rules by which the first client of a restarted server notices that restart.

use crate::mutant::{Mutant, script, source};
use crate::plan::FaultMix::{Failovers, Quorum, Restarts};

const YOUNG: &str = "engine/failover_state/young.rs";
const STATE: &str = "engine/failover_state/server_state.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    source(
        "client does not wait at a young server",
        Restarts,
        YOUNG,
        "left_until(until, now).map(YoungStep::Withhold)",
        "None",
    ),
    source(
        "wait ignores the request's own lease",
        Restarts,
        "engine/failover_state/protection.rs",
        "lease.clamp(self.least_horizon, self.longest.length)",
        "self.least_horizon",
    ),
    source(
        "wait counts against the block time",
        Restarts,
        "machine/acquire/block_time.rs",
        "self.met.starts <= MOST_STARTS",
        "false",
    ),
    source(
        "every server counts as local",
        Restarts,
        YOUNG,
        "facts.is_local && may_be_first_start",
        "may_be_first_start",
    ),
    source(
        "local server that was down counts as new",
        Restarts,
        YOUNG,
        "evidence == RestartEvidence::None",
        "true",
    ),
    source(
        "local server with data counts as empty",
        Restarts,
        YOUNG,
        "facts.dataset == Dataset::StartedEmpty",
        "true",
    ),
    source("local server is young for a whole lease", Restarts, YOUNG, "self.is_brief", "false"),
    source(
        "client does not record its wait",
        Failovers,
        YOUNG,
        "self.protection.fails_over && is_awaited(&self.protection)",
        "false",
    ),
    script(
        "wait is not recorded",
        Failovers,
        "protocol/failover/young.lua",
        "if end_us == 0 then return decided end",
        "if true then return decided end",
    ),
    script(
        "longer wait does not extend the recorded one",
        Failovers,
        "protocol/failover/young.lua",
        "if asked_us > now_us then",
        "if end_us == 0 and asked_us > now_us then",
    ),
    script(
        "shorter wait cuts the recorded one",
        Failovers,
        "protocol/failover/young.lua",
        "math.max(end_us, asked_us)",
        "asked_us",
    ),
    script(
        "recorded wait never becomes a full pause",
        Failovers,
        "protocol/failover/decide.lua",
        "if kind_of(pause) == YOUNG_WAIT then return is_recent_wait",
        "if false then return is_recent_wait",
    ),
    script(
        "old wait makes a young successor wait",
        Failovers,
        "protocol/failover/records.lua",
        "if kind_of(pause) == YOUNG_WAIT and not",
        "if false and not",
    ),
    source(
        "arrival: voter grants while it is young",
        Quorum,
        YOUNG,
        "until <= self.read",
        "until <= self.read || !protection.is_single",
    ),
    source(
        "denial: client does not wait without a pause",
        Restarts,
        YOUNG,
        "request.has_fallen_back || self.lacks_history",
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
        "looked < until",
        "false",
    ),
    source(
        "arrival: pristine record ends the wait",
        Quorum,
        "protocol/failover/record.rs",
        "matches!(self, Self::Unconfirmed | Self::LostGrants)",
        "self != Self::YoungWait",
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
        "!route.nodes().iter().any(|node| node.eras().is_some_and(|it| it.protection.is_single))",
    ),
];
