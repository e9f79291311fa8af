//! Mistakes around a server that restarts or wakes, and in the calls that meet it.

use crate::mutant::{Mutant, script, source};
use crate::plan::FaultMix::{Restarts, Slots};

pub(super) const MUTANTS: &[Mutant] = &[
    script(
        "flush after the pause begins another",
        Restarts,
        "protocol/failover/check_era.lua",
        "if given.only_if_recorded and",
        "if false and",
    ),
    script(
        "server that ran beside the old one pauses from its start",
        Restarts,
        "protocol/failover/decide.lua",
        "since = has_overlapped and",
        "since = false and",
    ),
    script(
        "pause does not outlast the move of an address",
        Restarts,
        "protocol/failover/check_era.lua",
        "if given.is_single and facts.has_predecessor",
        "if false",
    ),
    source(
        "client does not tell when its connection closed",
        Restarts,
        "engine/failover_state/server_state.rs",
        "Some(sighting.last_close)",
        "None",
    ),
    source(
        "arrival: holder does not return by itself",
        Restarts,
        "engine/holding/restart_check.rs",
        "leases.longest_running(now, server_of)",
        "Vec::new()",
    ),
    source(
        "longest_lease trusts a shorter recorded pause",
        Restarts,
        "engine/failover_state/server_state.rs",
        "lease > self.longest",
        "false",
    ),
    source(
        "pause uses up the default wait",
        Restarts,
        "machine/acquire/block_time.rs",
        "!allowance.is_zero()",
        "false",
    ),
    source(
        "waiter keeps the entry with its first block time",
        Restarts,
        "machine/acquire/queueing.rs",
        "!flight::is_token(token) && Share::of_token(token).is_none()",
        "false",
    ),
    source(
        "arrival: holder waits for a hung proxy",
        Restarts,
        "engine/transport/node/attempt.rs",
        "answered_until.is_none() && is_urgent()",
        "false",
    ),
    source(
        "woken primary is not doubted",
        Slots,
        "engine/failover_checks/waking.rs",
        "!watch.holds(response.read)",
        "false",
    ),
    source(
        "woken primary gets no time to hear its peers",
        Slots,
        "engine/failover_checks/waking.rs",
        "!check.has_wait()",
        "false",
    ),
];
