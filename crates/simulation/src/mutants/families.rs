//! Mistakes in the declaration of longer leases, and in the rules by which a key opens early.

use crate::mutant::{Mutant, script, source};
use crate::plan::FaultMix::{Failovers, Restarts, Slots};

const PAUSE_END: &str = "protocol/failover/pause_end.lua";
const OPEN_KEYS: &str = "protocol/failover/open_keys.lua";
const DECLARATIONS: &str = "engine/failover_state/declarations.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    script(
        "family: no key opens early",
        Restarts,
        PAUSE_END,
        "if not stopped then",
        "if true then",
    ),
    script("family: bound is ignored", Restarts, PAUSE_END, "(bound_s or 0) * 1000", "0"),
    script(
        "family: undeclared lease is not awaited",
        Restarts,
        PAUSE_END,
        "math.max(UNDECLARED_MS,",
        "math.max(0,",
    ),
    script("family: loading uses up a key's pause", Restarts, PAUSE_END, "(loaded or 0) +", "0 +"),
    script("family: new hash opens keys", Restarts, OPEN_KEYS, "born + COMPLETE_AFTER_US >", "0 >"),
    script(
        "family: former primary stops at the promotion",
        Failovers,
        OPEN_KEYS,
        "former_counts_ms * US_PER_MS",
        "0",
    ),
    script(
        "family: greatest bound is ignored",
        Restarts,
        OPEN_KEYS,
        "(greatest_s or 0) * 1000",
        "0",
    ),
    script(
        "family: strict client leaves no mark",
        Restarts,
        "protocol/failover/leases_life.lua",
        "now_us + WHOLE_PAUSES_FOR_US",
        "0",
    ),
    script(
        "family: batch opens with its first key",
        Restarts,
        "protocol/kinds/mutex/acquire_batch.lua",
        "server_pause(era_key, now_us)",
        "server_pause(era_key, now_us, keys[1])",
    ),
    script(
        "family: restore uses the whole pause",
        Restarts,
        "protocol/failover/restore.lua",
        "server_pause(KEYS[5], now_us, lock)",
        "server_pause(KEYS[5], now_us)",
    ),
    script(
        "family: stand-in waits for the pause",
        Failovers,
        "protocol/kinds/mutex/reclaim.lua",
        "if current and not is_own(current) then",
        "if not current and try('HGET', 'redismutex:{0}:leases', 'pause') or current and not is_own(current) then",
    ),
    source(
        "family: holder does not declare on return",
        Restarts,
        "engine/failover_checks/declaring.rs",
        "eras.leases.longest_running(attempt.sent(), |keys| keys.family())",
        "Vec::new()",
    ),
    source(
        "family: raise needs no WAIT",
        Failovers,
        DECLARATIONS,
        "reply.replicas >= needed.into()",
        "true",
    ),
    source(
        "family: Sentinels' count is ignored",
        Failovers,
        DECLARATIONS,
        "raise.replicas.count().max(known_replicas)",
        "raise.replicas.count()",
    ),
    source(
        "family: handed lease needs no declaration",
        Failovers,
        "engine/servers/pauses.rs",
        "eras.is_declared(&*connection, (keys, lease), now)",
        "true",
    ),
    source(
        "family: unsettled extension proves nothing",
        Failovers,
        "machine/lease.rs",
        "length.min(UNDECLARED_LEASE)",
        "Duration::ZERO",
    ),
    source(
        "family: new client ignores declared leases",
        Restarts,
        "engine/failover_state/eras.rs",
        "greatest > self.protection.least_horizon",
        "false",
    ),
    source(
        "family: cluster pauses for one lease",
        Slots,
        "engine/failover_state/protection.rs",
        "if self.is_single { self.horizon(lease) } else { self.longest.length }",
        "self.horizon(lease)",
    ),
];
