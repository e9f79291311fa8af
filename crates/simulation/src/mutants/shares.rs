//! Mistakes in the scripts of shares. A case in `cases/steps/shares.rs` exposes each.

use crate::mutant::{Mutant, share_script};
use crate::plan::FaultMix::{Calm, Deadly, Failovers, Late, Rough, Slots};

pub(super) const MUTANTS: &[Mutant] = &[
    share_script(
        "only the newcomer's limit counts",
        Calm,
        "protocol/kinds/share/group.lua",
        "math.min(least, tonumber(other_limit))",
        "least",
    )
    .with_matches(2),
    share_script(
        "new group keeps the holders of the last",
        Rough,
        "protocol/kinds/share/group.lua",
        "call('DEL', shares, labels)",
        "",
    ),
    share_script(
        "group whose holders were evicted counts as free",
        Rough,
        "protocol/kinds/share/group.lua",
        "if not highest then return",
        "if not highest then group.holder = holder and not string.find(holder, GROUP, 1, true) and holder return",
    ),
    share_script(
        "dead waiter that does not fit stays first",
        Deadly,
        "protocol/kinds/share/admit.lua",
        "if token and not fits(group, token) then",
        "if not fits(group, token or string.match(waiter, '~share:.*') or '') then",
    ),
    share_script(
        "release that shortens a group tells nobody",
        Deadly,
        "protocol/kinds/share/group.lua",
        "if stored_end and group_end < stored_end then",
        "if false then",
    ),
    share_script(
        "share joins a group while the server pauses",
        Failovers,
        "protocol/kinds/share/acquire.lua",
        "if not pause_left then",
        "if not pause_left or group.is_group then",
    ),
    share_script(
        "restored share ends the pause",
        Failovers,
        "protocol/kinds/share/restore.lua",
        "local is_ours = restore()",
        "local is_ours = restore()\nif is_ours and pause then call('SET', KEYS[6], pause, 'PX', ARGV[4]) end",
    ),
    share_script(
        "later share keeps an earlier one from restoring",
        Failovers,
        "protocol/kinds/share/restore.lua",
        " and not was_shared",
        "",
    ),
    share_script(
        "renewal in a moving slot leaves no mark",
        Slots,
        "protocol/kinds/share/group.lua",
        "if is_marked or outlives",
        "if outlives",
    ),
    share_script(
        "group trusts a clock that is ahead",
        Slots,
        "protocol/kinds/share/group.lua",
        " or outlives_scores then",
        " then",
    ),
    share_script(
        "group trusts a clock that is behind",
        Slots,
        "protocol/kinds/share/group.lua",
        "if key_end < highest - 1 then",
        "if false then",
    ),
    share_script(
        "share keeps the length of its reservation",
        Rough,
        "protocol/kinds/share/acquire.lua",
        "if was_reserved then",
        "if false then",
    ),
    share_script(
        "returning share waits behind later ones",
        Late,
        "protocol/kinds/share/acquire.lua",
        "if is_repeat and queue_exists and not is_ours then",
        "if false then",
    ),
];
