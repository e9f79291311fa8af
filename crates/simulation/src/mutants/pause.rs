//! Mistakes in the scripts of servers that may have forgotten grants.

use crate::mutant::{Mutant, script};
use crate::plan::FaultMix::{Failovers, Quorum, Restarts, Slots};

pub(super) const MUTANTS: &[Mutant] = &[
    script(
        "server grants while it pauses",
        Failovers,
        "if is_grant and not pause_left then",
        "if is_grant then",
    ),
    script(
        "own token is granted while the server pauses",
        Failovers,
        "if is_grant then",
        "if not holder then",
    ),
    script(
        "lock is handed on while the server pauses",
        Failovers,
        "if is_ours and not pause_left then",
        "if is_ours then",
    ),
    script(
        "era record of another history counts",
        Failovers,
        "and string.find(info, 'master_replid:' .. history, 1, true)",
        "",
    ),
    script(
        "server pauses for its own client's longest lease only",
        Failovers,
        "math.max(recorded, tonumber(longest))",
        "tonumber(longest)",
    ),
    script(
        "new history goes on with the old pause",
        Failovers,
        "since = last_lost_grant(facts), state = may_forget",
        "since = record and record.since or facts.now, state = may_forget",
    ),
    script(
        "client that knew the server before is not heeded",
        Failovers,
        "or record or not facts.caller.is_new",
        "or record",
    ),
    script(
        "promoted server without any record grants at once",
        Failovers,
        "or record or not facts.caller.is_new or facts.has_predecessor",
        "or record or not facts.caller.is_new",
    ),
    script(
        "holder that has shown itself counts in later histories",
        Failovers,
        "KEYS[6]) == pause) then",
        "KEYS[6])) then",
    ),
    script(
        "forgotten holder comes back after the server has resumed",
        Failovers,
        "local is_paused = left and left > 0 and history == ARGV[6]",
        "local is_paused = true",
    ),
    script(
        "holder comes back after it has released",
        Failovers,
        "call('SET', grant, fence .. ' 0 ', 'PX', '600000')",
        "",
    ),
    script(
        "forgotten holder gives way to an earlier one",
        Failovers,
        "if holder and (votes or not",
        "if holder and (true or not",
    ),
    script(
        "holder shows itself before replicas confirm the history",
        Failovers,
        "left, pause = tonumber(longest), nil",
        "left = tonumber(longest)",
    ),
    script(
        "pause begins before replicas confirm the history",
        Failovers,
        "since = facts.now, state = UNCONFIRMED",
        "since = facts.now, state = PAUSED",
    ),
    script(
        "holder is not restored",
        Failovers,
        "elseif not (is_paused or lacks_vote) or",
        "elseif true or",
    ),
    // Scripts of servers that vote.
    script(
        "holder takes away a vote that was given to another",
        Quorum,
        "if holder and (votes or not",
        "if holder and (not",
    ),
    script(
        "holder that has shown itself to a voter is enough",
        Quorum,
        "pause and ARGV[7] == '0' then",
        "pause then",
    ),
    script(
        "server that was out of reach for a whole lease gets no vote back",
        Quorum,
        "(is_owed or granted ~= token)",
        "granted ~= token",
    ),
    script(
        "vote that was taken away by force comes back",
        Quorum,
        " and (is_owed or granted ~= token)",
        "",
    ),
    script(
        "lock is taken over while the server pauses",
        Failovers,
        "if pause_left then return { now_us, 0, 0, 0, pause_left } end",
        "",
    ),
    // Scripts of a single server and of a cluster's slots.
    script(
        "single server that has restarted without data grants at once",
        Restarts,
        "or record or not facts.caller.is_new",
        "or record",
    ),
    script(
        "slot without a record has forgotten nothing",
        Slots,
        "return inherit(node, nil, node)",
        "return { since = node.since, state = PRISTINE }",
    ),
    script(
        "server heeds only those who come first",
        Restarts,
        "if caller.knew_other and",
        "if false and",
    ),
    script(
        "slot does not pause with its server",
        Slots,
        "if node and node.state == PAUSED and pause.since <= node.since then",
        "if false then",
    ),
    script("slot grants at once under an id that its client missed", Slots, "= is_slot or ", "= "),
    script("server forgets its pause when it gets a slot", Slots, "scope == 'shard'", "false"),
    // Failovers that cost no pause.
    script(
        "client that knew another heir is not heeded (H9)",
        Failovers,
        "if caller.history and",
        "if false and",
    ),
    script(
        "proof ends the own pause of a slot (H10)",
        Slots,
        "local is_later = own.state ~= PRISTINE",
        "local is_later = false",
    ),
    script(
        "primary that was a replica counts as never replaced (H12)",
        Failovers,
        "stored.run == facts.run and not facts.has_predecessor",
        "stored.run == facts.run",
    ),
    script(
        "restarted primary counts as the same process (H12)",
        Failovers,
        "stored.run == facts.run and not facts.has_predecessor",
        "stored.run and not facts.has_predecessor",
    ),
    script(
        "proof has no byte count of the former primary",
        Failovers,
        "string.match(ancestors, '#' .. string.sub(facts.previous, -16) .. '=%d+;')",
        "nil",
    ),
    script(
        "proof does not end the pause",
        Failovers,
        "carried_over(former, record.longest, now_us)",
        "record",
    ),
    // The length of the pause, and the records of holders.
    script(
        "server pauses in the history that its client names",
        Failovers,
        "local history, record = string.match(",
        "local history, record = known ~= '' and known or string.match(",
    ),
    script("uptime is rounded up", Restarts, "(seconds or 0) - 1", "seconds or 0"),
    script(
        "uptime counts for a replica that restarted as a primary",
        Failovers,
        "if facts.scope == 'service' then return false end",
        "",
    ),
    script(
        "uptime counts where a replica masks the promotion",
        Failovers,
        "'connected_slaves:0\\r', 'repl_backlog_active:0\\r', ",
        "",
    ),
    script(
        "slot leaves its pause behind when it moves",
        Slots,
        "if record.state == PRISTINE or is_over then",
        "if record.state ~= UNCONFIRMED then",
    ),
    script(
        "longer lease does not lengthen the pause",
        Failovers,
        "math.max(recorded, tonumber(longest))",
        "math.max(recorded, record and record.history == history and 0 or longest)",
    ),
    script(
        "new primary relies on the longest lease in its record",
        Failovers,
        "math.max(recorded, tonumber(longest))",
        "math.max(recorded, record and record.history ~= history and 0 or longest)",
    ),
    script(
        "renewal of a longer lease writes nothing",
        Failovers,
        "local failure = touch_record(KEYS[2]",
        "if holder == ARGV[1] and call('PTTL', KEYS[1]) >= tonumber(ARGV[2]) then return 1 end\nlocal failure = touch_record(KEYS[2]",
    ),
    script("holder is restored without comparing fences", Failovers, "fence < own_fence and ", ""),
    script(
        "release leaves its fence plus one",
        Failovers,
        "fence .. ' 0 '",
        "string.format('%.0f 0 ', fence + 1)",
    ),
    script(
        "release leaves its mark over another holder's record",
        Failovers,
        "  if is_ours then\n    call('DEL', lock)",
        "  if holder then\n    if is_ours then call('DEL', lock) end",
    ),
    script(
        "own record is refused after the server has resumed",
        Failovers,
        "if holder == token then\n  if call('PTTL'",
        "if holder == token and is_paused then\n  if call('PTTL'",
    ),
];
