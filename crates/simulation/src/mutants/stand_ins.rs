//! Mistakes in the stand-in of a lost block, and in the restoring of a bare `Lock`.

use crate::mutant::{Mutant, script, source};
use crate::plan::FaultMix::Restarts;

const RECLAIM: &str = "protocol/kinds/mutex/reclaim.lua";
const RESTORE: &str = "protocol/failover/restore.lua";
const MACHINE: &str = "machine/stand_in.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    source(
        "stand-in: lost block has none",
        Restarts,
        "engine/holding/stand_in.rs",
        "lease.may_have_stand_in()",
        "false",
    ),
    source(
        "stand-in: guard outside a block has one",
        Restarts,
        MACHINE,
        "self.is_in_block && !self.is_over",
        "!self.is_over",
    ),
    script(
        "stand-in: key gets the lost token",
        Restarts,
        RECLAIM,
        "call('SET', lock, token, 'PX', expiry)\ncall('SET', grant, lost_fence",
        "call('SET', lock, lost, 'PX', expiry)\ncall('SET', grant, lost_fence",
    ),
    script(
        "stand-in: record gets a new fence",
        Restarts,
        RECLAIM,
        "local newer_by = tonumber(recorded_fence or 0) - lost_fence",
        "lost_fence = string.format('%.0f', lost_fence + 1e8)\nlocal newer_by = tonumber(recorded_fence or 0) - lost_fence",
    ),
    script("stand-in: later grant is ignored", Restarts, RECLAIM, "if newer_by > 0 or", "if"),
    script(
        "stand-in: another holder is displaced",
        Restarts,
        RECLAIM,
        "if current and not is_own(current) then",
        "if false then",
    ),
    script("stand-in: deletion is undone", Restarts, RECLAIM, "if only_renews and", "if false and"),
    source(
        "stand-in: program that knows of the loss keeps it",
        Restarts,
        "engine/lease/stand_in.rs",
        "lock(&self.state).stand_in.dismiss()",
        "()",
    ),
    source(
        "stand-in: end of the block leaves it",
        Restarts,
        "engine/holding/held_lock.rs",
        "stand_in::end(&self.servers, &self.lease)",
        "()",
    ),
    source(
        "stand-in: reclaim in flight is not released",
        Restarts,
        MACHINE,
        "(!self.is_over).then_some(next)",
        "Some(next)",
    ),
    source(
        "stand-in: max_hold is ignored",
        Restarts,
        "machine/lease.rs",
        "now.until(limit)",
        "Duration::MAX",
    ),
    script(
        "stand-in: loading uses up the pause",
        Restarts,
        "protocol/failover/decide.lua",
        "if facts.loading then",
        "if false then",
    ),
    source(
        "stand-in: client stays at a replaced primary",
        Restarts,
        "engine/failover_state/lease_watch.rs",
        "request.is_reclaim()",
        "false",
    ),
    script(
        "bare: known grant is restored",
        Restarts,
        RESTORE,
        "and knows_grant and",
        "and false and",
    ),
    script(
        "bare: restore lengthens the lock",
        Restarts,
        RESTORE,
        "if is_bare and holder == token then",
        "if false then",
    ),
    script(
        "bare: restore ends the pause",
        Restarts,
        RESTORE,
        "if not is_bare and is_paused",
        "if is_paused",
    ),
    source(
        "bare: lock that was seen to be gone is restored",
        Restarts,
        "machine/lease.rs",
        "left < SHORTEST_RENEWAL || self.is_missing",
        "left < SHORTEST_RENEWAL",
    ),
];
